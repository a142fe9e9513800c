//! Finds the `key=value` pairs of a line. Other words are skipped, so a pair may follow a prefix or a message.

use std::borrow::Cow;

pub(super) struct Pair<'a> {
    pub key: &'a [u8],
    /// With its quotes, if it has any.
    pub raw_value: &'a [u8],
}

impl<'a> Pair<'a> {
    pub fn value(&self) -> Cow<'a, str> {
        let Some(quoted) = self.raw_value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")) else {
            return String::from_utf8_lossy(self.raw_value);
        };

        serde_json::from_slice(self.raw_value).map_or_else(|_| String::from_utf8_lossy(quoted), Cow::Owned)
    }
}

pub(super) fn pairs(mut rest: &[u8]) -> impl Iterator<Item = Pair<'_>> {
    std::iter::from_fn(move || {
        loop {
            let (before, after) = rest.split_at(memchr::memchr2(b'=', b'"', rest)?);
            let Some(after) = after.strip_prefix(b"=") else {
                rest = &after[value_length(after)..];
                continue;
            };

            let raw_value = &after[..value_length(after)];
            rest = &after[raw_value.len()..];

            let key = before.rsplit(u8::is_ascii_whitespace).next()?;
            if !key.is_empty() && key.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_.-@/".contains(byte)) {
                return Some(Pair { key, raw_value });
            }
        }
    })
}

fn value_length(text: &[u8]) -> usize {
    if !text.starts_with(b"\"") {
        return text.iter().position(u8::is_ascii_whitespace).unwrap_or(text.len());
    }

    let mut index = 1;
    while let Some(byte) = text.get(index) {
        match byte {
            b'"' => return index + 1,
            b'\\' => index += 2,
            _ => index += 1,
        }
    }
    text.len()
}
