//! Path normalization. Spellings that backends treat alike must select the same rule, or `/%61dmin` would bypass a rule
//! for `/admin`.
//!
//! Only matching uses these forms. Backends get the client's spelling, which signatures and object stores depend on.

use std::borrow::Cow;

/// The path with unreserved characters decoded (RFC 3986, 6.2.2), other escapes in upper case, and repeated slashes merged.
pub fn canonical(path: &str) -> Cow<'_, str> {
    if !path.contains('%') && !path.contains("//") {
        return path.into();
    }

    let mut result = String::with_capacity(path.len());
    let mut rest = path;
    while let Some(character) = rest.chars().next() {
        let digits = rest.strip_prefix('%').and_then(|after| after.get(..2));
        let digits = digits.filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());

        match escaped {
            Some(byte) if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => result.push(byte.into()),
            Some(byte) => result.push_str(&format!("%{byte:02X}")),
            None if character == '/' && result.ends_with('/') => {}
            None => result.push(character),
        }
        rest = rest.get(if escaped.is_some() { 3 } else { character.len_utf8() }..).unwrap_or_default();
    }

    result.into()
}

/// How the most lenient backends read a canonical path: encoded slashes and backslashes separate segments, and
/// `;parameters` and the resulting `.` segments are dropped. Returns `None` if that changes nothing.
pub fn lenient(path: &str) -> Option<String> {
    if !path.contains(['%', '\\', ';']) {
        return None;
    }
    let separated = path.replace("%2F", "/").replace("%5C", "/").replace('\\', "/");
    let segments = separated.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
    let segments: Vec<&str> = segments.map(|segment| if segment == "." { "" } else { segment }).collect();
    Some(canonical(&segments.join("/")).into_owned()).filter(|lenient| lenient != path)
}

/// The length of the part of `raw` that corresponds to `prefix`, a prefix of its canonical form without a trailing slash.
pub fn raw_prefix_len(raw: &str, prefix: &str) -> usize {
    let mut rest = raw;
    for _ in prefix.matches('/') {
        rest = rest.trim_start_matches('/').trim_start_matches(|character| character != '/');
    }
    raw.len() - rest.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_spellings_have_one_form() {
        for (path, expected) in [
            ("/a/b/", "/a/b/"),
            ("//%61dmin///x", "/admin/x"),
            ("/a%2fb/%7e%20", "/a%2Fb/~%20"),
            ("/%2561", "/%2561"),
            ("/é%/%+1/%4", "/é%/%+1/%4"),
        ] {
            assert_eq!(canonical(path), expected);
        }
        assert_eq!(lenient("/a%20b"), None);
        assert_eq!(lenient("/admin;v=1%2F%5Cx").as_deref(), Some("/admin/x"));
    }

    #[test]
    fn a_prefix_is_found_in_the_clients_spelling() {
        assert_eq!(raw_prefix_len("//%61/b//c", "/a/b"), "//%61/b".len());
        assert_eq!(raw_prefix_len("//a", ""), 0);
    }
}
