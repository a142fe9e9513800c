//! Serializes `Bytes` as a byte string, with optional zero-copy deserialization.

use bytes::Bytes;
use serde::de::{Deserializer, SeqAccess, Visitor};
use serde::ser::Serializer;
use std::cell::RefCell;
use std::fmt;

thread_local! {
    /// The buffer that [`sharing`] is decoding. Serde cannot pass it to a visitor.
    static SOURCE: RefCell<Bytes> = const { RefCell::new(Bytes::new()) };
}

/// Runs `decode` with zero-copy enabled for `source`: a byte string that makes up most of `source` is sliced from it
/// instead of copied, which keeps all of `source` alive.
pub fn sharing<T>(source: &Bytes, decode: impl FnOnce() -> T) -> T {
    let before = SOURCE.replace(source.clone());
    let decoded = decode();
    SOURCE.set(before);
    decoded
}

/// Returns `bytes` as a slice of the source if they are more than half of it.
fn shared(bytes: &[u8]) -> Option<Bytes> {
    SOURCE.with_borrow(|source| {
        let inside = source.as_ptr_range().contains(&bytes.as_ptr()) && bytes.len() <= source.len();
        (inside && bytes.len() > source.len() / 2).then(|| source.slice_ref(bytes))
    })
}

pub(crate) fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    deserializer.deserialize_byte_buf(BytesVisitor)
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(shared(bytes).unwrap_or_else(|| Bytes::copy_from_slice(bytes)))
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
        Ok(Bytes::from(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Bytes, A::Error> {
        let mut out = Vec::new();
        while let Some(byte) = seq.next_element()? {
            out.push(byte);
        }
        Ok(Bytes::from(out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Body;

    #[test]
    fn shares_only_large_slices_of_the_source() {
        let encoded = |length: usize| Bytes::from(postcard::to_vec(&Body::plain(vec![7; length])).unwrap());
        let decode = |bytes: &Bytes| postcard::from_bytes::<Body>(bytes).unwrap().json;
        let source = encoded(1000);
        let within = |part: &Bytes| source.as_ptr_range().contains(&part.as_ptr());

        assert!(!within(&decode(&source)));
        assert!(within(&sharing(&source, || decode(&source))));
        assert_eq!(sharing(&source, || decode(&source)), vec![7; 1000]);
        assert!(!within(&decode(&source)), "sharing ends after decoding");

        let large = Bytes::from([&encoded(1000)[..], &[0; 2000]].concat());
        let part = sharing(&large, || postcard::take_from_bytes::<Body>(&large).unwrap().0.json);
        assert!(!large.as_ptr_range().contains(&part.as_ptr()));
        assert!(!within(&sharing(&large, || decode(&source))), "bytes from another buffer are copied");
    }
}
