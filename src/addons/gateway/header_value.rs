//! Makes header values of text that users or clients wrote.

use http::HeaderValue;
use http::header::InvalidHeaderValue;

/// Rejects only control characters. `HeaderValue`'s conversions from strings also reject everything outside ASCII, which
/// nginx passes on, and which a request's path or a realm may contain.
pub fn utf8_value(text: impl Into<String>) -> Result<HeaderValue, InvalidHeaderValue> {
    HeaderValue::try_from(text.into().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_rejected() {
        assert_eq!(utf8_value("/büro").unwrap().as_bytes(), "/büro".as_bytes());
        assert!(utf8_value("a\r\nb: c").is_err());
    }
}
