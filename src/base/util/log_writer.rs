//! Keeps each log event on one line, whatever text it quotes.
//!
//! Object names and error messages contain text from clients and webhooks. `tracing-subscriber` writes `%` fields and
//! line breaks in messages unescaped, so that text could forge log lines or send escape sequences to a terminal.

use std::io::{self, Write};

/// Escapes control characters except for a final line break. Each write must be one whole event, as those of
/// `tracing-subscriber` are.
pub struct EscapingWriter<W>(pub W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let mut line = String::with_capacity(event.len());
        for character in text.chars() {
            if character.is_control() {
                line.extend(character.escape_default());
            } else {
                line.push(character);
            }
        }
        line.push('\n');

        self.0.write_all(line.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let mut writer = EscapingWriter(Vec::new());
        writer.write_all("name=é\r\nERROR \u{1b}[2J\u{9b}\n".as_bytes()).unwrap();
        assert_eq!(String::from_utf8(writer.0).unwrap(), "name=é\\r\\nERROR \\u{1b}[2J\\u{9b}\n");
    }
}
