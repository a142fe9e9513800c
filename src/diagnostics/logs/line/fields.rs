//! The fields of a JSON or logfmt line.

use super::logfmt;
use serde_json::Value;
use std::borrow::Cow;

pub(crate) enum Fields<'a> {
    Json(Value),
    Logfmt(&'a [u8]),
}

impl<'a> Fields<'a> {
    /// `None` for a line without fields.
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        if text.trim_ascii_start().starts_with(b"{") {
            return serde_json::from_slice(text).ok().map(Self::Json);
        }

        logfmt::pairs(text).next().map(|_| Self::Logfmt(text))
    }

    /// All values of logfmt are strings.
    pub fn get(&self, path: &str) -> Option<Cow<'_, Value>> {
        match self {
            Self::Json(line) => lookup(line, path).map(Cow::Borrowed),
            Self::Logfmt(text) => {
                let pair = logfmt::pairs(text).find(|pair| pair.key == path.as_bytes())?;
                Some(Cow::Owned(Value::String(pair.value().into_owned())))
            }
        }
    }
}

/// A dot either separates keys or is part of one: loggers write both `{"log":{"level":…}}` and `{"log.level":…}`.
fn lookup<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    let object = value.as_object()?;
    object
        .get(path)
        .or_else(|| path.match_indices('.').find_map(|(dot, _)| lookup(object.get(&path[..dot])?, &path[dot + 1..])))
}
