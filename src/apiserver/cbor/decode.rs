//! From CBOR to the JSON that says the same.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use minicbor::Decoder;
use minicbor::data::{IanaTag, Type};
use serde_json::{Map, Number, Value};

/// Lists and maps within each other: as many as JSON's reader takes.
const DEEPEST: usize = 127;
/// What the longest body of JSON has room for. CBOR says a value in one byte, and each costs many times that once it is read: they
/// count for the least that JSON needs for them.
const ROOM: usize = 3 * 1024 * 1024;
const OF_VALUE: usize = "0,".len();
const OF_KEY: usize = "\"\":".len();

/// Where a body stops to be what Kubernetes reads, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("at byte {at}: {fault}")]
pub(crate) struct CborError {
    pub at: usize,
    pub fault: Fault,
}

/// What is wrong at a place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("{0}")]
    Malformed(String),
    #[error("{0} cannot stand in an object")]
    NoJson(&'static str),
    #[error("the string is not UTF-8; binary data needs tag 22")]
    Utf8,
    #[error("the key {0:?} stands twice in its map")]
    Duplicate(String),
    #[error("the tag says that this is a time, and it is none")]
    Time,
    #[error("nested more than {DEEPEST} levels deep")]
    Depth,
    #[error("more values than {ROOM} bytes of JSON could hold")]
    Size,
    #[error("more follows after the end of the object")]
    Trailing,
}

impl From<minicbor::decode::Error> for Fault {
    fn from(error: minicbor::decode::Error) -> Self {
        Self::Malformed(error.to_string())
    }
}

/// Reads a body; it need not begin with the tag that says that it is CBOR.
///
/// # Errors
/// It is damaged, or says what JSON cannot.
pub(crate) fn decode(body: &[u8]) -> Result<Value, CborError> {
    // What is longer than any request is an answer of this server, read for the audit log.
    let mut reader = Reader { from: Decoder::new(body), room: ROOM.max(body.len()) };
    let read = reader.value(DEEPEST, Binary::Text);
    let at = reader.from.position();
    let whole = read.and_then(|value| if at < body.len() { Err(Fault::Trailing) } else { Ok(value) });
    whole.map_err(|fault| CborError { at, fault })
}

/// What a byte string becomes. A tag says so of all that stands below it.
#[derive(Clone, Copy)]
enum Binary {
    Text,
    Base64Url,
    Base64,
    Base16,
}

struct Reader<'a> {
    from: Decoder<'a>,
    room: usize,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize, mut binary: Binary) -> Result<Value, Fault> {
        self.take(OF_VALUE)?;
        while self.from.datatype()? == Type::Tag {
            match IanaTag::try_from(self.from.tag()?) {
                Ok(IanaTag::DateTime) => return time(self.text()?.parse().ok()),
                Ok(IanaTag::Timestamp) => return time(self.since_1970()?),
                Ok(IanaTag::PosBignum | IanaTag::NegBignum) => return Err(Fault::NoJson("a bignum")),
                Ok(IanaTag::ToBase64Url) => binary = Binary::Base64Url,
                Ok(IanaTag::ToBase64) => binary = Binary::Base64,
                Ok(IanaTag::ToBase16) => binary = Binary::Base16,
                _ => {}
            }
        }
        Ok(match self.from.datatype()? {
            Type::Null => self.from.null().map(|()| Value::Null)?,
            Type::Bool => self.from.bool()?.into(),
            Type::U8 | Type::U16 | Type::U32 | Type::U64 | Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::Int => {
                i64::try_from(self.from.int()?).map_err(|_| Fault::NoJson("an integer of more than 63 bits"))?.into()
            }
            Type::F16 | Type::F32 | Type::F64 => {
                Number::from_f64(self.from.f64()?).ok_or(Fault::NoJson("a number that is not finite"))?.into()
            }
            Type::String | Type::StringIndef => self.text()?.into(),
            Type::Bytes | Type::BytesIndef => self.bytes(binary)?.into(),
            Type::Array | Type::ArrayIndef => self.list(depth.checked_sub(1).ok_or(Fault::Depth)?, binary)?,
            Type::Map | Type::MapIndef => self.map(depth.checked_sub(1).ok_or(Fault::Depth)?, binary)?,
            Type::Undefined | Type::Simple => return Err(Fault::NoJson("a simple value but true, false and null")),
            Type::Tag | Type::Break | Type::Unknown(_) => {
                return Err(Fault::Malformed("no value begins with this byte".to_owned()));
            }
        })
    }

    fn take(&mut self, bytes: usize) -> Result<(), Fault> {
        self.room = self.room.checked_sub(bytes).ok_or(Fault::Size)?;
        Ok(())
    }

    /// Whether a list or a map goes on. No room is made for the length that it claims.
    fn goes_on(&mut self, left: &mut Option<u64>) -> Result<bool, Fault> {
        match left {
            Some(0) => return Ok(false),
            Some(left) => *left -= 1,
            None if self.from.datatype()? == Type::Break => {
                self.from.set_position(self.from.position() + 1);
                return Ok(false);
            }
            None => {}
        }
        Ok(true)
    }

    fn list(&mut self, depth: usize, binary: Binary) -> Result<Value, Fault> {
        let (mut left, mut items) = (self.from.array()?, Vec::new());
        while self.goes_on(&mut left)? {
            items.push(self.value(depth, binary)?);
        }
        Ok(items.into())
    }

    fn map(&mut self, depth: usize, binary: Binary) -> Result<Value, Fault> {
        let (mut left, mut entries) = (self.from.map()?, Map::new());
        while self.goes_on(&mut left)? {
            self.take(OF_KEY)?;
            let key = match self.from.datatype()? {
                Type::String | Type::StringIndef => self.text()?,
                Type::Bytes | Type::BytesIndef => self.bytes(Binary::Text)?,
                _ => return Err(Fault::NoJson("a key that is no string")),
            };
            if entries.contains_key(&key) {
                return Err(Fault::Duplicate(key));
            }
            entries.insert(key, self.value(depth, binary)?);
        }
        Ok(entries.into())
    }

    fn text(&mut self) -> Result<String, Fault> {
        Ok(self.from.str_iter()?.collect::<Result<String, _>>()?)
    }

    fn bytes(&mut self, binary: Binary) -> Result<String, Fault> {
        let mut bytes = Vec::new();
        for piece in self.from.bytes_iter()? {
            bytes.extend_from_slice(piece?);
        }
        Ok(match binary {
            Binary::Text => String::from_utf8(bytes).map_err(|_| Fault::Utf8)?,
            Binary::Base64Url => URL_SAFE_NO_PAD.encode(bytes),
            Binary::Base64 => STANDARD.encode(bytes),
            Binary::Base16 => {
                let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
                digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
            }
        })
    }

    fn since_1970(&mut self) -> Result<Option<Timestamp>, Fault> {
        let since = match self.from.datatype()? {
            Type::F16 | Type::F32 | Type::F64 => SignedDuration::try_from_secs_f64(self.from.f64()?).ok(),
            _ => Some(SignedDuration::from_secs(self.from.i64()?)),
        };
        Ok(since.and_then(|since| Timestamp::from_duration(since).ok()))
    }
}

fn time(read: Option<Timestamp>) -> Result<Value, Fault> {
    read.map(|time| time.to_string().into()).ok_or(Fault::Time)
}
