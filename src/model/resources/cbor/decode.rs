//! Decodes CBOR to the equivalent JSON.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/runtime/serializer/cbor/internal/modes/decode.go`.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use minicbor::Decoder;
use minicbor::data::{IanaTag, Type};
use serde_json::{Map, Number, Value};

/// The same nesting limit as the JSON parser's.
const MAX_DEPTH: usize = 127;
/// The size limit of a JSON body. CBOR can encode a value in one byte that takes many times that once decoded, so each
/// value is charged the minimum size that it would have in JSON.
const MAX_JSON_BYTES: usize = 3 * 1024 * 1024;
const VALUE_COST: usize = "0,".len();
const KEY_COST: usize = "\"\":".len();

/// A decoding error and its position in the body.
#[derive(Debug, thiserror::Error)]
#[error("at byte {offset}: {kind}")]
pub struct CborError {
    pub offset: usize,
    #[source]
    pub kind: CborErrorKind,
}

#[derive(Debug, thiserror::Error)]
pub enum CborErrorKind {
    /// Boxed, so that the result of decoding each value stays small.
    #[error(transparent)]
    Malformed(Box<minicbor::decode::Error>),
    #[error("invalid initial byte")]
    InitialByte,
    #[error("{0} is not allowed in an object")]
    Unsupported(&'static str),
    #[error("the string is not UTF-8; binary data needs tag 22")]
    Utf8,
    #[error("duplicate map key {0:?}")]
    Duplicate(String),
    #[error("invalid value for a time tag")]
    Time,
    #[error("nested more than {MAX_DEPTH} levels deep")]
    Depth,
    #[error("more values than {MAX_JSON_BYTES} bytes of JSON could hold")]
    Size,
    #[error("too many fields and list items; split the object")]
    TooManyValues,
    #[error("trailing data after the end of the object")]
    Trailing,
}

impl From<minicbor::decode::Error> for CborErrorKind {
    fn from(error: minicbor::decode::Error) -> Self {
        Self::Malformed(Box::new(error))
    }
}

/// Decodes a body. The self-described CBOR tag is optional.
///
/// # Errors
/// The body is malformed or has no JSON equivalent.
pub fn decode(body: &[u8]) -> Result<Value, CborError> {
    decode_within(body, usize::MAX)
}

/// Like [`decode`], but fails as soon as it has read more than `max_values` values.
pub fn decode_within(body: &[u8], max_values: usize) -> Result<Value, CborError> {
    // A body longer than any request is one of this server's responses, decoded for the audit log.
    let mut reader =
        Reader { decoder: Decoder::new(body), values_left: max_values, budget: MAX_JSON_BYTES.max(body.len()) };
    let decoded = reader.value(MAX_DEPTH, BytesEncoding::Text);
    let offset = reader.decoder.position();
    let complete = decoded.and_then(|value| if offset < body.len() { Err(CborErrorKind::Trailing) } else { Ok(value) });
    complete.map_err(|kind| CborError { offset, kind })
}

/// How a byte string is converted to text. A tag applies to everything nested in it.
#[derive(Clone, Copy)]
enum BytesEncoding {
    Text,
    Base64Url,
    Base64,
    Base16,
}

struct Reader<'a> {
    decoder: Decoder<'a>,
    budget: usize,
    values_left: usize,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize, mut encoding: BytesEncoding) -> Result<Value, CborErrorKind> {
        self.charge(VALUE_COST)?;
        self.values_left = self.values_left.checked_sub(1).ok_or(CborErrorKind::TooManyValues)?;

        while self.decoder.datatype()? == Type::Tag {
            match IanaTag::try_from(self.decoder.tag()?) {
                Ok(IanaTag::DateTime) => return time(self.text()?.parse().ok()),
                Ok(IanaTag::Timestamp) => return time(self.unix_timestamp()?),
                Ok(IanaTag::PosBignum | IanaTag::NegBignum) => return Err(CborErrorKind::Unsupported("a bignum")),
                Ok(IanaTag::ToBase64Url) => encoding = BytesEncoding::Base64Url,
                Ok(IanaTag::ToBase64) => encoding = BytesEncoding::Base64,
                Ok(IanaTag::ToBase16) => encoding = BytesEncoding::Base16,
                _ => {}
            }
        }
        Ok(match self.decoder.datatype()? {
            Type::Null => self.decoder.null().map(|()| Value::Null)?,
            Type::Bool => self.decoder.bool()?.into(),
            Type::U8 | Type::U16 | Type::U32 | Type::U64 | Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::Int => {
                i64::try_from(self.decoder.int()?)
                    .map_err(|_| CborErrorKind::Unsupported("an integer of more than 63 bits"))?
                    .into()
            }
            Type::F16 | Type::F32 | Type::F64 => Number::from_f64(self.decoder.f64()?)
                .ok_or(CborErrorKind::Unsupported("a number that is not finite"))?
                .into(),
            Type::String | Type::StringIndef => self.text()?.into(),
            Type::Bytes | Type::BytesIndef => self.bytes(encoding)?.into(),
            Type::Array | Type::ArrayIndef => self.list(depth.checked_sub(1).ok_or(CborErrorKind::Depth)?, encoding)?,
            Type::Map | Type::MapIndef => self.map(depth.checked_sub(1).ok_or(CborErrorKind::Depth)?, encoding)?,
            Type::Undefined | Type::Simple => {
                return Err(CborErrorKind::Unsupported("a simple value other than true, false or null"));
            }
            Type::Tag | Type::Break | Type::Unknown(_) => return Err(CborErrorKind::InitialByte),
        })
    }

    fn charge(&mut self, bytes: usize) -> Result<(), CborErrorKind> {
        self.budget = self.budget.checked_sub(bytes).ok_or(CborErrorKind::Size)?;
        Ok(())
    }

    /// Whether an array or map has another element. Its declared length is never preallocated.
    fn has_next(&mut self, remaining: &mut Option<u64>) -> Result<bool, CborErrorKind> {
        match remaining {
            Some(0) => return Ok(false),
            Some(remaining) => *remaining -= 1,
            None if self.decoder.datatype()? == Type::Break => {
                self.decoder.set_position(self.decoder.position() + 1);
                return Ok(false);
            }
            None => {}
        }
        Ok(true)
    }

    fn list(&mut self, depth: usize, encoding: BytesEncoding) -> Result<Value, CborErrorKind> {
        let mut remaining = self.decoder.array()?;
        let mut items = Vec::new();
        while self.has_next(&mut remaining)? {
            items.push(self.value(depth, encoding)?);
        }
        Ok(items.into())
    }

    fn map(&mut self, depth: usize, encoding: BytesEncoding) -> Result<Value, CborErrorKind> {
        let mut remaining = self.decoder.map()?;
        let mut entries = Map::new();
        while self.has_next(&mut remaining)? {
            self.charge(KEY_COST)?;
            let key = match self.decoder.datatype()? {
                Type::String | Type::StringIndef => self.text()?,
                Type::Bytes | Type::BytesIndef => self.bytes(BytesEncoding::Text)?,
                _ => return Err(CborErrorKind::Unsupported("a non-string key")),
            };

            if entries.contains_key(&key) {
                return Err(CborErrorKind::Duplicate(key));
            }
            entries.insert(key, self.value(depth, encoding)?);
        }

        Ok(entries.into())
    }

    fn text(&mut self) -> Result<String, CborErrorKind> {
        Ok(self.decoder.str_iter()?.collect::<Result<String, _>>()?)
    }

    fn bytes(&mut self, encoding: BytesEncoding) -> Result<String, CborErrorKind> {
        let mut bytes = Vec::new();
        for chunk in self.decoder.bytes_iter()? {
            bytes.extend_from_slice(chunk?);
        }

        Ok(match encoding {
            BytesEncoding::Text => String::from_utf8(bytes).map_err(|_| CborErrorKind::Utf8)?,
            BytesEncoding::Base64Url => URL_SAFE_NO_PAD.encode(bytes),
            BytesEncoding::Base64 => STANDARD.encode(bytes),
            BytesEncoding::Base16 => {
                let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
                digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
            }
        })
    }

    fn unix_timestamp(&mut self) -> Result<Option<Timestamp>, CborErrorKind> {
        let since = match self.decoder.datatype()? {
            Type::F16 | Type::F32 | Type::F64 => SignedDuration::try_from_secs_f64(self.decoder.f64()?).ok(),
            _ => Some(SignedDuration::from_secs(self.decoder.i64()?)),
        };
        Ok(since.and_then(|since| Timestamp::from_duration(since).ok()))
    }
}

fn time(timestamp: Option<Timestamp>) -> Result<Value, CborErrorKind> {
    timestamp.map(|time| time.to_string().into()).ok_or(CborErrorKind::Time)
}
