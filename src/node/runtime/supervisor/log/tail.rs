//! Extracts the tail of a log as a termination message (`FallbackToLogsOnError`).

use super::file::rotated_path;
use super::lines::MAX_LINE_BYTES;
use crate::interface::LogOptions;
use crate::pods::log_filter::{LogFilter, find_tail};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::SystemTime;

/// The kubelet's limits.
const MAX_LINES: u64 = 80;
const MAX_BYTES: usize = 2048;
/// More than enough for any message, including the line prefixes.
const TAIL_READ_BYTES: u64 = 4 * MAX_LINE_BYTES as u64;

/// The last lines of a log without their prefixes, limited to [`MAX_BYTES`]. Empty if the log is unreadable.
pub(crate) fn tail_message(path: &Path) -> String {
    let (mut content, is_complete) = read_tail(path).unwrap_or_default();
    if is_complete && find_tail(&content, MAX_LINES).lines < MAX_LINES {
        // The log may just have been rotated.
        let (mut before, _) = read_tail(&rotated_path(path, 1)).unwrap_or_default();
        before.append(&mut content);
        content = before;
    }

    let start = find_tail(&content, MAX_LINES).start;
    let mut filter = LogFilter::new(&LogOptions::default(), SystemTime::now());
    let mut text = Vec::new();
    for line in content[start..].split(|byte| *byte == b'\n') {
        filter.push(line, &mut text);
    }

    let mut from = text.len().saturating_sub(MAX_BYTES);
    // Do not start inside a UTF-8 character.
    while text.get(from).is_some_and(|byte| byte & 0xc0 == 0x80) {
        from += 1;
    }
    String::from_utf8_lossy(&text[from..]).into_owned()
}

/// Reads the end of a file from a line boundary, and returns whether that is the whole file.
fn read_tail(path: &Path) -> io::Result<(Vec<u8>, bool)> {
    let mut file = File::open(path)?;
    let from = file.metadata()?.len().saturating_sub(TAIL_READ_BYTES);
    file.seek(SeekFrom::Start(from))?;
    let mut content = Vec::new();
    file.take(2 * TAIL_READ_BYTES).read_to_end(&mut content)?;
    if from > 0 {
        let line = content.iter().position(|byte| *byte == b'\n').map_or(content.len(), |index| index + 1);
        content.drain(..line);
    }
    Ok((content, from == 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn log(lines: impl Iterator<Item = String>) -> String {
        lines.map(|line| format!("2026-01-01T00:00:01.000000000Z stdout F {line}\n")).collect()
    }

    fn numbers(range: std::ops::Range<u32>) -> String {
        range.map(|n| format!("{n}\n")).collect()
    }

    #[test]
    fn limits_to_80_lines_or_2_kib() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        assert_eq!(tail_message(&path), "", "there is no log");

        fs::write(&path, log((0..3).map(|n| n.to_string()))).unwrap();
        assert_eq!(tail_message(&path), numbers(0..3));
        fs::write(&path, log((0..1000).map(|n| n.to_string()))).unwrap();
        assert_eq!(tail_message(&path), numbers(920..1000));

        // A file larger than what is read of it, and a message that would begin within a character.
        fs::write(&path, log((0..3000).map(|_| "ä".repeat(50)))).unwrap();
        let message = tail_message(&path);
        assert!(message.len() <= MAX_BYTES && message.len() > MAX_BYTES - 4, "{}", message.len());
        assert!(message.ends_with("ä\n") && !message.contains('\u{fffd}'), "{message}");
    }

    #[test]
    fn includes_rotated_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        fs::write(rotated_path(&path, 1), log((0..100).map(|n| n.to_string()))).unwrap();
        fs::write(&path, log((100..102).map(|n| n.to_string()))).unwrap();
        assert_eq!(tail_message(&path), numbers(22..102));
    }

    #[test]
    fn joins_partial_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        fs::write(&path, "t stdout F a\nt stderr P b\nt stderr F c\n").unwrap();
        assert_eq!(tail_message(&path), "a\nbc\n");
        // The container wrote no line end.
        fs::write(&path, "t stdout F a\nt stdout P DONE\n").unwrap();
        assert_eq!(tail_message(&path), "a\nDONE");
    }
}
