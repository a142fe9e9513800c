//! Reads header values that are comma-separated lists (RFC 9110, 5.6.1).

use http::{HeaderMap, HeaderName, HeaderValue};

/// The trimmed items of a value, including empty ones. A value that is not ASCII has a single, empty item.
pub fn items(value: &HeaderValue) -> impl DoubleEndedIterator<Item = &str> {
    value.to_str().unwrap_or_default().split(',').map(str::trim)
}

/// The [`items`] of all headers with this name.
pub fn all_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get_all(name).into_iter().flat_map(items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::header::CONNECTION;

    /// Callers that accept only known items must not overlook a value that they cannot read.
    #[test]
    fn empty_and_unreadable_items_are_not_skipped() {
        let mut headers = HeaderMap::new();
        for value in ["a ,\tB,", "é, c", "d"] {
            headers.append(CONNECTION, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }

        assert_eq!(all_items(&headers, CONNECTION).collect::<Vec<_>>(), ["a", "B", "", "", "d"]);
    }
}
