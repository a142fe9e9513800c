//! Text encoding of YAML files: byte order marks, UTF-16, line endings and no-break spaces.

use super::ParseError;

/// Common in text copied from web pages.
const NO_BREAK_SPACE: char = '\u{a0}';
pub(super) const NO_BREAK_SPACE_MESSAGE: &str =
    "found a no-break space, which YAML does not treat as whitespace: use an ordinary space";

/// A file is not text in a supported encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// `line` is 1-based.
    #[error("line {line}: a character that is not UTF-8: save the file as UTF-8")]
    Utf8 { line: usize },
    #[error("the file has a UTF-16 byte order mark but is not valid UTF-16: save the file as UTF-8")]
    Utf16,
}

/// Decodes a file as UTF-8, or as UTF-16 as Windows shells write it, with any line endings.
///
/// # Errors
///
/// The encoding is invalid.
pub fn decode_text(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes)?,
        _ => {
            let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
                let line = bytes.iter().take(error.valid_up_to()).filter(|byte| **byte == b'\n').count() + 1;
                EncodingError::Utf8 { line }
            })?
        }
    };

    // Convert CR-only line endings.
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    match text {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => Err(EncodingError::Utf16),
    }
}

/// Finds a no-break space in indentation or after a key, which would otherwise cause a confusing error.
pub fn find_no_break_space(text: &str) -> Option<ParseError> {
    text.lines().enumerate().find_map(|(index, line)| no_break_space_in_line(line, index + 1))
}

pub(super) fn no_break_space_in_line(text: &str, line: usize) -> Option<ParseError> {
    let indented = text.trim_start_matches([' ', '-']).starts_with(NO_BREAK_SPACE);
    (indented || text.contains(":\u{a0}")).then(|| {
        let column = text.chars().position(|c| c == NO_BREAK_SPACE).unwrap_or_default() + 1;
        ParseError { line, column, problem: NO_BREAK_SPACE_MESSAGE.to_owned() }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_common_encodings() {
        let expected = "a: ü\nb: 🦀\n";
        let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
            std::iter::once(0xfeff).chain(expected.encode_utf16()).flat_map(unit).collect()
        };
        let mut with_bom = b"\xef\xbb\xbf".to_vec();
        with_bom.extend_from_slice(expected.as_bytes());

        for bytes in [expected.as_bytes().to_vec(), with_bom, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode_text(&bytes).unwrap(), expected);
        }

        assert_eq!(decode_text(b"a: 1\rb: 2\r").unwrap(), "a: 1\nb: 2\n");
        assert_eq!(decode_text(b"a: 1\r\nb: 2\r\n").unwrap(), "a: 1\r\nb: 2\r\n");

        assert_eq!(decode_text(b"a: 1\nb: \xfc\n"), Err(EncodingError::Utf8 { line: 2 }));
        assert_eq!(decode_text(b"\xff\xfea"), Err(EncodingError::Utf16));
    }

    #[test]
    fn reports_no_break_spaces() {
        let at = |text: &str| find_no_break_space(text).map(|error| (error.line, error.column));
        assert_eq!(at("a:\n\u{a0}\u{a0}b: 1\n"), Some((2, 1)));
        assert_eq!(at("- \u{a0}b: 1\n"), Some((1, 3)));
        assert_eq!(at("a: 1\nb:\u{a0}2\n"), Some((2, 3)));
        assert_eq!(at("a: one\u{a0}two\n"), None);
    }
}
