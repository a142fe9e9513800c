//! Resumes an interrupted log stream without duplicating or losing lines.

/// Tracks the newest timestamp and how many lines had exactly that timestamp.
///
/// `sinceTime` has a resolution of seconds, so a resumed response starts slightly early; the repeated lines are
/// dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ResumeState {
    newest: Option<(String, usize)>,
    /// Lines with the newest timestamp that are still to be dropped.
    skip: usize,
    /// The resumed response has had no new line yet.
    resumed: bool,
}

impl ResumeState {
    /// `sinceTime` for the next request: the newest line's time.
    pub(super) fn since(&self) -> Option<&str> {
        self.newest.as_ref().map(|(time, _)| time.as_str())
    }

    /// Call before reading a resumed response.
    pub(super) fn start_resume(&mut self) {
        self.resumed = true;
        self.skip = self.newest.as_ref().map_or(0, |(_, count)| *count);
    }

    /// Returns the line if it is new. Lines start with an RFC 3339 timestamp (UTC, nanoseconds) and a space.
    pub(super) fn accept<'a>(&mut self, line: &'a [u8]) -> Option<TimestampedLine<'a>> {
        let split = line.iter().position(|byte| *byte == b' ').unwrap_or(line.len());
        let time = String::from_utf8_lossy(&line[..split]).into_owned();
        let text = line.get(split + 1..).unwrap_or_default();

        if let Some((newest, count)) = &mut self.newest {
            match sort_key(&time).cmp(&sort_key(newest)) {
                std::cmp::Ordering::Less if self.resumed => return None,
                std::cmp::Ordering::Equal if self.skip > 0 => {
                    self.skip -= 1;
                    return None;
                }
                std::cmp::Ordering::Equal => *count += 1,
                // The clock may step back within a response; the line is still new.
                std::cmp::Ordering::Less => {}
                std::cmp::Ordering::Greater => self.newest = Some((time, 1)),
            }
        } else {
            self.newest = Some((time, 1));
        }

        // The response has passed the point where the previous one broke off.
        self.resumed = false;
        Some(TimestampedLine { raw: line, text })
    }
}

/// Pads the fraction, whose trailing zeros writers drop, so that keys sort chronologically.
fn sort_key(time: &str) -> String {
    let (seconds, fraction) = time.trim_end_matches('Z').split_once('.').unwrap_or((time.trim_end_matches('Z'), ""));
    format!("{seconds}.{fraction:0<9}")
}

/// A log line with and without its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimestampedLine<'a> {
    pub(super) raw: &'a [u8],
    pub(super) text: &'a [u8],
}
