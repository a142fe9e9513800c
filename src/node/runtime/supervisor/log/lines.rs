//! Formats CRI log lines, `<RFC 3339 time> <stream> <F|P> <text>`. `F` ends a line; `P` marks a partial one.

/// Longer lines are split into partial entries.
pub(crate) const MAX_LINE_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    /// Standard output, or a terminal.
    Stdout,
    Stderr,
}

impl Stream {
    pub(crate) const ALL: [Self; 2] = [Self::Stdout, Self::Stderr];

    /// The name used in log entries.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// Formats the complete lines at the start of `bytes`, splitting overlong ones, and returns the number of bytes
/// consumed. The rest is an unfinished line. With `last`, that is written too, as a partial entry, so that readers see
/// no newline that the container did not write.
pub(crate) fn format_lines(bytes: &[u8], stream: Stream, time: &str, last: bool, out: &mut Vec<u8>) -> usize {
    let mut consumed = 0;
    while consumed < bytes.len() {
        let rest = &bytes[consumed..];
        // Search no further than the line limit.
        let window = &rest[..rest.len().min(MAX_LINE_BYTES + 1)];
        match window.iter().position(|byte| *byte == b'\n') {
            Some(end) => {
                write_entry(time, stream, b'F', &rest[..end], out);
                consumed += end + 1;
            }
            None if window.len() > MAX_LINE_BYTES => {
                write_entry(time, stream, b'P', &rest[..MAX_LINE_BYTES], out);
                consumed += MAX_LINE_BYTES;
            }
            None if last => {
                write_entry(time, stream, b'P', rest, out);
                consumed += rest.len();
            }
            None => break,
        }
    }

    consumed
}

fn write_entry(time: &str, stream: Stream, tag: u8, text: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(time.as_bytes());
    out.push(b' ');
    out.extend_from_slice(stream.name().as_bytes());
    out.extend_from_slice(&[b' ', tag, b' ']);
    out.extend_from_slice(text);
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_all(bytes: &[u8], last: bool) -> (String, usize) {
        let mut out = Vec::new();
        let consumed = format_lines(bytes, Stream::Stdout, "T", last, &mut out);
        (String::from_utf8(out).unwrap(), consumed)
    }

    #[test]
    fn holds_back_unfinished_line_until_last() {
        assert_eq!(format_all(b"a\n\nbc", false), ("T stdout F a\nT stdout F \n".to_owned(), 3));
        assert_eq!(format_all(b"a\nbc", true), ("T stdout F a\nT stdout P bc\n".to_owned(), 4));
        assert_eq!(format_all(b"", true), (String::new(), 0));
        assert_eq!(format_all(b"bc", false), (String::new(), 0));
    }

    #[test]
    fn splits_long_lines() {
        for (length, parts) in
            [(MAX_LINE_BYTES - 1, 1), (MAX_LINE_BYTES, 1), (MAX_LINE_BYTES + 1, 2), (3 * MAX_LINE_BYTES, 3)]
        {
            let mut long = vec![b'z'; length];
            long.push(b'\n');
            let (text, consumed) = format_all(&long, false);
            assert_eq!(consumed, length + 1);

            let texts: Vec<&str> =
                text.lines().map(|line| line.split_once(" F ").or(line.split_once(" P ")).unwrap().1).collect();
            assert_eq!((texts.len(), texts.concat().len()), (parts, length));
            assert_eq!(text.matches(" F ").count(), 1);
        }

        // An unfinished line waits until it is certainly too long.
        assert_eq!(format_all(&vec![b'z'; MAX_LINE_BYTES], false).1, 0);
        assert_eq!(format_all(&vec![b'z'; MAX_LINE_BYTES + 1], false).1, MAX_LINE_BYTES);
    }

    /// The output must not depend on chunk boundaries, or a journal replay would differ.
    #[test]
    fn output_is_independent_of_chunking() {
        let mut bytes = Vec::new();
        for length in [0, 3, MAX_LINE_BYTES, 1, MAX_LINE_BYTES + 7, 2 * MAX_LINE_BYTES, 5] {
            bytes.extend(std::iter::repeat_n(b'x', length));
            bytes.push(b'\n');
        }

        let mut whole = Vec::new();
        assert_eq!(format_lines(&bytes, Stream::Stderr, "T", false, &mut whole), bytes.len());

        for step in [1, 7, 4096, MAX_LINE_BYTES, 65_536] {
            let mut out = Vec::new();
            let mut from = 0;
            for end in (0..bytes.len()).step_by(step).skip(1).chain([bytes.len()]) {
                from += format_lines(&bytes[from..end], Stream::Stderr, "T", false, &mut out);
            }
            assert_eq!(out, whole, "in steps of {step}");
        }
    }
}
