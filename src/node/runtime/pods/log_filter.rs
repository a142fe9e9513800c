//! Parses CRI-format log lines and applies `PodLogOptions` to them.
//!
//! Mirrors Kubernetes' staging/src/k8s.io/cri-client/pkg/logs/logs.go.

use crate::interface::LogOptions;
use jiff::Timestamp;
use std::time::SystemTime;

/// One line of a log file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Line<'a> {
    /// The timestamp, unparsed.
    pub time: &'a str,
    /// The line continues in the next entry.
    pub partial: bool,
    /// The container's output, without the newline.
    pub text: &'a [u8],
}

/// Parses a line without its newline. Returns `None` if it is malformed.
pub(crate) fn parse(line: &[u8]) -> Option<Line<'_>> {
    let mut fields = line.splitn(4, |byte| *byte == b' ');
    let time = std::str::from_utf8(fields.next()?).ok()?;
    let _stream = fields.next()?;
    let partial = fields.next()?.first() == Some(&b'P');
    Some(Line { time, partial, text: fields.next().unwrap_or_default() })
}

/// Converts log file lines to client output.
#[derive(Debug)]
pub(crate) struct LogFilter {
    since: Option<Timestamp>,
    timestamps: bool,
    bytes_left: Option<u64>,
    /// Lines left of `tailLines`. Needed because more may be written while the tail is read.
    lines_left: Option<u64>,
    in_line: bool,
}

impl LogFilter {
    pub(crate) fn new(options: &LogOptions, now: SystemTime) -> Self {
        let ago = options.since_seconds.and_then(|ago| now.checked_sub(ago));
        let since = options.since.or(ago).and_then(|time| Timestamp::try_from(time).ok());
        let lines_left = options.tail_lines.filter(|_| !options.follow);
        Self { since, timestamps: options.timestamps, bytes_left: options.limit_bytes, lines_left, in_line: false }
    }

    /// Appends the output for this line, if any, to `out`.
    pub(crate) fn push(&mut self, line: &[u8], out: &mut Vec<u8>) {
        let Some(line) = parse(line).filter(|_| self.lines_left != Some(0)) else { return };
        if let Some(lines) = self.lines_left.as_mut().filter(|_| !line.partial) {
            *lines -= 1;
        }
        if let Some(since) = self.since
            && line.time.parse::<Timestamp>().is_ok_and(|time| time < since)
        {
            return;
        }

        let before = out.len();
        if self.timestamps && !self.in_line {
            out.extend_from_slice(line.time.as_bytes());
            out.push(b' ');
        }
        out.extend_from_slice(line.text);
        if !line.partial {
            out.push(b'\n');
        }
        self.in_line = line.partial;

        if let Some(bytes_left) = &mut self.bytes_left {
            let added = (out.len() - before) as u64;
            if added > *bytes_left {
                out.truncate(before + usize::try_from(*bytes_left).unwrap_or(usize::MAX));
            }
            *bytes_left = bytes_left.saturating_sub(added);
        }
    }

    /// Whether the byte or line limit has been reached.
    pub(crate) fn is_done(&self) -> bool {
        self.bytes_left == Some(0) || self.lines_left == Some(0)
    }
}

/// The last lines of a log file.
pub(crate) struct Tail {
    /// The offset of the first.
    pub start: usize,
    pub lines: u64,
}

/// Finds the last `lines` lines of `content`, or all if it has fewer. An unfinished last line counts as one.
pub(crate) fn find_tail(content: &[u8], lines: u64) -> Tail {
    if lines == 0 {
        return Tail { start: content.len(), lines: 0 };
    }

    let mut counted = 0;
    let mut start = content.len();
    let mut end = content.len();
    while end > 0 {
        let line_start = content[..end - 1].iter().rposition(|byte| *byte == b'\n').map_or(0, |index| index + 1);
        let line = &content[line_start..end];
        // Partial entries belong to the entry that completes the line.
        if end == content.len() || !parse(line).is_some_and(|line| line.partial) {
            if counted == lines {
                break;
            }
            counted += 1;
        }

        start = line_start;
        end = line_start;
    }

    Tail { start, lines: counted }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const LOG: &str = "\
2026-01-01T00:00:01.000000000Z stdout F one
2026-01-01T00:00:02.000000000Z stderr P two-
2026-01-01T00:00:02.000000001Z stderr F two
2026-01-01T00:00:03.000000000Z stdout F 
2026-01-01T00:00:04.000000000Z stdout F four words are here
";

    fn render(options: &LogOptions) -> String {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_767_225_604);
        let mut filter = LogFilter::new(options, now);
        let mut out = Vec::new();
        for line in LOG.lines() {
            filter.push(line.as_bytes(), &mut out);
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn joins_partial_lines() {
        assert_eq!(render(&LogOptions::default()), "one\ntwo-two\n\nfour words are here\n");
    }

    #[test]
    fn adds_one_timestamp_per_line() {
        let text = render(&LogOptions { timestamps: true, ..LogOptions::default() });
        assert!(text.contains("2026-01-01T00:00:02.000000000Z two-two\n"));
    }

    #[test]
    fn since_and_limit() {
        let since = LogOptions { since_seconds: Some(Duration::from_secs(1)), ..LogOptions::default() };
        assert_eq!(render(&since), "\nfour words are here\n");
        let limit = LogOptions { limit_bytes: Some(6), ..LogOptions::default() };
        assert_eq!(render(&limit), "one\ntw");
    }

    #[test]
    fn tail_ignores_lines_written_while_reading() {
        let tail =
            |tail_lines, follow| render(&LogOptions { tail_lines: Some(tail_lines), follow, ..Default::default() });
        assert_eq!((tail(0, false), tail(2, false)), (String::new(), "one\ntwo-two\n".to_owned()));
        assert_eq!(tail(2, true), render(&LogOptions::default()));
    }

    #[test]
    fn tails_count_whole_lines() {
        let tail = |lines| {
            let Tail { start, lines: counted } = find_tail(LOG.as_bytes(), lines);
            (LOG[start..].lines().count(), counted)
        };

        assert_eq!(tail(0), (0, 0));
        assert_eq!(tail(1), (1, 1));
        assert_eq!(tail(2), (2, 2));
        assert_eq!(tail(3), (4, 3));
        assert_eq!(tail(9), (5, 4));
    }

    #[test]
    fn tail_counts_unfinished_last_line() {
        let log =
            format!("{LOG}2026-01-01T00:00:05.000000000Z stdout P the-\n2026-01-01T00:00:05.000000000Z stdout P end\n");
        let tail = |lines| {
            let Tail { start, lines: counted } = find_tail(log.as_bytes(), lines);
            let mut view =
                LogFilter::new(&LogOptions { tail_lines: Some(lines), ..Default::default() }, SystemTime::now());
            let mut out = Vec::new();
            log[start..].lines().for_each(|line| view.push(line.as_bytes(), &mut out));
            (String::from_utf8(out).unwrap(), counted)
        };

        assert_eq!(tail(1), ("the-end".to_owned(), 1));
        assert_eq!(tail(2), ("four words are here\nthe-end".to_owned(), 2));
        assert_eq!(tail(9).1, 5);
    }
}
