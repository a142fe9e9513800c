//! Reads the header fields that determine framing.

use crate::serve::header_list::items;
use http::HeaderValue;

/// Whether the last transfer coding is `chunked`.
pub fn ends_in_chunked(value: &HeaderValue) -> bool {
    items(value).next_back().is_some_and(|coding| coding.eq_ignore_ascii_case("chunked"))
}

/// What all `Content-Length` fields of a message say together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ContentLength {
    #[default]
    Absent,
    Valid(u64),
    /// Not a number, or several different ones.
    Invalid,
}

impl ContentLength {
    pub fn add(&mut self, value: &HeaderValue) {
        for item in items(value) {
            // `parse` accepts a sign.
            let length = item.parse().ok().filter(|_| !item.starts_with('+'));

            *self = match (*self, length) {
                (Self::Absent, Some(length)) => Self::Valid(length),
                (Self::Valid(earlier), Some(length)) if earlier == length => Self::Valid(length),
                _ => Self::Invalid,
            };
        }
    }
}
