//! Keeps the text of logs from controlling the terminal.

use raftsman_client::output::escape;
use std::io::{self, Write};

const CSI: &str = "\x1b[";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Escaping {
    /// The exact bytes, for files and pipes.
    None,
    /// Colors pass, and end with their line.
    KeepColors,
    All,
}

impl Escaping {
    /// Writes `label` before each line of `text`. There are several if a sink has joined them.
    pub(super) fn write(self, out: &mut dyn Write, label: &str, text: &[u8]) -> io::Result<()> {
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            out.write_all(label.as_bytes())?;
            if self == Self::None {
                out.write_all(line)?;
                continue;
            }

            let line = String::from_utf8_lossy(line);
            // A container with a terminal ends its lines with CRLF.
            let content = line.strip_suffix("\r\n").or_else(|| line.strip_suffix('\n'));
            let (content, ending) = content.map_or((&*line, ""), |content| (content, "\n"));
            match self {
                Self::KeepColors => write!(out, "{}{ending}", escape_except_colors(content))?,
                _ => write!(out, "{}{ending}", escape(content))?,
            }
        }

        Ok(())
    }
}

fn escape_except_colors(line: &str) -> String {
    let mut parts = line.split(CSI);
    let mut result = escape(parts.next().unwrap_or_default()).into_owned();
    let mut has_color = false;
    for part in parts {
        let is_color = part.trim_start_matches(|next: char| next.is_ascii_digit() || next == ';').starts_with('m');
        result += &if is_color { CSI.into() } else { escape(CSI) };
        result += &escape(part);
        has_color |= is_color;
    }
    if has_color { result + CSI + "0m" } else { result }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(escaping: Escaping, text: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        escaping.write(&mut out, "> ", text).unwrap();
        out
    }

    #[test]
    fn only_colors_reach_a_terminal() {
        let text = b"\x1b[1;31mred\x1b[2J\x1b]52;c;eA==\x07\x1b[>4;2m\r\xc2\x9b\xff\r\nrest";
        let controls = "^[[2J^[]52;c;eA==\\u0007^[[>4;2m\\r\\u009b\u{fffd}";
        assert_eq!(written(Escaping::KeepColors, text), format!("> \x1b[1;31mred{controls}\x1b[0m\n> rest").as_bytes());
        assert_eq!(written(Escaping::All, text), format!("> ^[[1;31mred{controls}\n> rest").as_bytes());
        assert_eq!(written(Escaping::None, b"\x1b[2J\xff\r\n"), b"> \x1b[2J\xff\r\n");
    }
}
