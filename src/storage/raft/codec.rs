//! The disk and wire encoding (postcard): compact, positional and without names. A type that is stored or sent must
//! keep the order of its fields and variants; new variants are only appended.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;

/// Encodes a value.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> io::Result<Vec<u8>> {
    // Computing the size first is far cheaper than growing the buffer, because most values are large byte strings.
    let size = postcard::experimental::serialized_size(value);
    size.and_then(|size| postcard::to_extend(value, Vec::with_capacity(size)))
        .map_err(|error| invalid("cannot encode", &error))
}

/// Appends an encoded value.
pub fn encode_into<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> io::Result<()> {
    let taken = std::mem::take(out);
    *out = postcard::to_extend(value, taken).map_err(|error| invalid("cannot encode", &error))?;
    Ok(())
}

/// Appends a varint length prefix.
pub fn encode_length(length: usize, out: &mut Vec<u8>) {
    let mut rest = length;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Encodes a value into shared bytes.
pub fn encode_bytes<T: Serialize + ?Sized>(value: &T) -> io::Result<Bytes> {
    encode(value).map(Bytes::from)
}

/// Decodes a value; trailing bytes are an error.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|error| invalid("cannot decode", &error))?;
    if rest.is_empty() { Ok(value) } else { Err(io::Error::new(io::ErrorKind::InvalidData, "trailing bytes")) }
}

/// Decodes the first value and ignores trailing bytes.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::take_from_bytes(bytes).map(|(value, _)| value).map_err(|error| invalid("cannot decode", &error))
}

fn invalid(what: &str, error: &postcard::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what}: {error}"))
}
