//! Go-compatible string quoting (`%q`).

use regex::Regex;
use std::fmt::Write;
use std::sync::LazyLock;

/// Double-quotes a string, escaping non-printable characters.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');

    for ch in text.chars() {
        let code = u32::from(ch);
        let _ = match ch {
            '"' | '\\' => write!(out, "\\{ch}"),
            '\u{7}' => out.write_str("\\a"),
            '\u{8}' => out.write_str("\\b"),
            '\u{c}' => out.write_str("\\f"),
            '\n' => out.write_str("\\n"),
            '\r' => out.write_str("\\r"),
            '\t' => out.write_str("\\t"),
            '\u{b}' => out.write_str("\\v"),
            _ if is_printable(ch) => out.write_char(ch),
            _ if code < 0x80 => write!(out, "\\x{code:02x}"),
            _ if code < 0x10000 => write!(out, "\\u{code:04x}"),
            _ => write!(out, "\\U{code:08x}"),
        };
    }

    out.push('"');
    out
}

/// Go's `unicode.IsPrint`.
fn is_printable(ch: char) -> bool {
    static GRAPHIC: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"[\p{L}\p{M}\p{N}\p{P}\p{S}]").ok());

    if ch.is_ascii() {
        return !ch.is_ascii_control();
    }
    GRAPHIC.as_ref().is_some_and(|graphic| graphic.is_match(ch.encode_utf8(&mut [0; 4])))
}

#[cfg(test)]
mod tests {
    #[test]
    fn quoting_matches_go() {
        assert_eq!(super::quote("a\"\\\n\u{1}ä\u{301}😀\u{200b}\u{7f}"), "\"a\\\"\\\\\\n\\x01ä\u{301}😀\\u200b\\x7f\"");
    }
}
