//! The disk and wire encoding (postcard): compact, positional and without names. A type that is stored or sent must
//! keep the order of its fields and variants; new variants are only appended.

use bytes::Bytes;
use postcard::{DecodeError, DeserializerError, SerializerError, UnexpectedEnd};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::io;

/// Encodes a value.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> io::Result<Vec<u8>> {
    // Computing the size first is far cheaper than growing the buffer, because most values are large byte strings.
    let mut out = Vec::with_capacity(postcard::serialized_size(value).map_err(encode_error)?);
    encode_into(value, &mut out)?;
    Ok(out)
}

/// Appends an encoded value. After an error, `out` may end with a part of it.
pub fn encode_into<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> io::Result<()> {
    postcard::to_extend(value, out).map_err(encode_error)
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
    postcard::from_bytes_exact(bytes).map_err(decode_error)
}

/// Decodes the first value and ignores trailing bytes.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    decode_prefix(bytes).map(|(value, _)| value)
}

/// Decodes the first value, and returns the bytes after it.
pub fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<(T, &[u8])> {
    postcard::take_from_bytes(bytes).map_err(decode_error)
}

fn encode_error(error: SerializerError<Infallible, Infallible>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("cannot encode: {error}"))
}

/// postcard displays only the name of a variant, such as "Pop" for input that ends early.
fn decode_error(error: DeserializerError<UnexpectedEnd, Infallible>) -> io::Error {
    let message = match error {
        DeserializerError::TrailingBytes => "trailing bytes".to_owned(),
        DeserializerError::Decode(DecodeError::Pop(_)) => "cannot decode: unexpected end of data".to_owned(),
        DeserializerError::Custom(_) => "cannot decode: unknown variant or invalid value".to_owned(),
        other => format!("cannot decode: {other}"),
    };

    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_input_is_invalid_data_with_a_reason() {
        let cases: [(&[u8], &str); 3] =
            [(&[0], "unexpected end of data"), (&[0, 1, 1], "trailing bytes"), (&[2, 1], "unknown variant")];

        for (bytes, reason) in cases {
            let error = decode::<Result<u8, u8>>(bytes).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
