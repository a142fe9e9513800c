//! Escapes control characters in user-supplied text, so that it cannot control the terminal.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/cli-runtime/pkg/printers/terminal.go`.

use std::borrow::Cow;

fn is_unsafe(character: char) -> bool {
    character.is_control() && !matches!(character, '\n' | '\t')
}

/// Replaces every control character but newline and tab. ESC becomes `^[` and CR `\r`, as in kubectl; the others become
/// `\u00XX`, which leaves JSON valid.
pub fn escape(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\x1b' => escaped.push_str("^["),
            '\r' => escaped.push_str("\\r"),
            _ if is_unsafe(character) => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => escaped.push(character),
        }
    }

    Cow::Owned(escaped)
}

/// Cuts a table cell at its first line break, as kubectl does, so that it cannot pass for further rows.
pub fn first_line(text: &str) -> String {
    text.split_once(['\n', '\r', '\x0c']).map_or_else(|| text.to_owned(), |(first, _)| format!("{first}..."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::columns;

    #[test]
    fn no_control_character_but_newline_and_tab_gets_through() {
        assert_eq!(escape("a\x1b[31m\r\x07\x08\u{9b}é\t\n"), "a^[[31m\\r\\u0007\\u0008\\u009bé\t\n");
        let all: String = ('\0'..='\u{ff}').collect();
        assert_eq!(escape(&all).matches(char::is_control).collect::<String>(), "\t\n");
    }

    #[test]
    fn columns_are_aligned_after_escaping() {
        let rows = [["\x1b[2J", "x"].map(str::to_owned), ["a", "y"].map(str::to_owned)];
        assert_eq!(columns(&rows), "^[[2J   x\na       y\n");
    }
}
