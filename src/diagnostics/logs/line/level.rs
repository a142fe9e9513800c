//! Detects the level of a line. This runs for every shipped line, so it stops at the first level that it finds.

use super::logfmt;
use crate::model::Channel;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer as _, Serialize};
use serde_json::value::RawValue;
use std::fmt;
use std::str::FromStr;

const LEVEL_KEYS: [&str; 9] =
    ["level", "lvl", "severity", "log.level", "levelname", "loglevel", "log_level", "@level", "@l"];
/// A prefix has its level within this many words and bytes: after a date, a time, a thread and a logger's name.
const PREFIX_WORDS: usize = 8;
const PREFIX_BYTES: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
    Fatal,
}

#[derive(Debug, thiserror::Error)]
#[error("{}", Self::EXPECTED)]
pub struct UnknownLevel;

impl UnknownLevel {
    pub(crate) const EXPECTED: &'static str = "must be trace, debug, info, warn, error or fatal";
}

impl FromStr for Level {
    type Err = UnknownLevel;

    fn from_str(name: &str) -> Result<Self, UnknownLevel> {
        from_name(name.as_bytes()).ok_or(UnknownLevel)
    }
}

impl Level {
    /// A line that states no level has `Info` on standard output, and `Error` on standard error.
    pub fn of(text: &[u8], channel: Channel) -> Self {
        let text = text.trim_ascii_start();
        let stated = if text.starts_with(b"{") {
            from_json(text)
        } else {
            from_klog(text).or_else(|| from_prefix(text)).or_else(|| from_logfmt(text))
        };

        stated.unwrap_or(match channel {
            Channel::Stdout => Self::Info,
            Channel::Stderr => Self::Error,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Trace => "trace",
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Fatal => "fatal",
        }
    }
}

fn from_name(name: &[u8]) -> Option<Level> {
    let mut buffer = [0; "information".len()];
    let lowercase = buffer.get_mut(..name.len())?;
    lowercase.copy_from_slice(name);
    lowercase.make_ascii_lowercase();

    match &*lowercase {
        b"trace" | b"trc" | b"verbose" | b"finest" | b"finer" => Some(Level::Trace),
        b"debug" | b"dbg" | b"dbug" | b"debu" | b"fine" => Some(Level::Debug),
        b"info" | b"inf" | b"information" | b"notice" | b"note" | b"log" => Some(Level::Info),
        b"warn" | b"wrn" | b"warning" => Some(Level::Warn),
        b"error" | b"err" | b"erro" | b"fail" | b"severe" => Some(Level::Error),
        b"fatal" | b"ftl" | b"fata" | b"panic" | b"dpanic" | b"crit" | b"critical" | b"alert" | b"emerg"
        | b"emergency" => Some(Level::Fatal),
        _ => None,
    }
}

fn from_field(key: &[u8], raw_value: &[u8]) -> Option<Level> {
    if !LEVEL_KEYS.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(key)) {
        return None;
    }

    match raw_value {
        [b'"', name @ .., b'"'] => from_name(name),
        // The numbers of pino and Bunyan.
        b"10" => Some(Level::Trace),
        b"20" => Some(Level::Debug),
        b"30" => Some(Level::Info),
        b"40" => Some(Level::Warn),
        b"50" => Some(Level::Error),
        b"60" => Some(Level::Fatal),
        name => from_name(name),
    }
}

fn from_logfmt(text: &[u8]) -> Option<Level> {
    logfmt::pairs(text).find_map(|pair| from_field(pair.key, pair.raw_value))
}

fn from_json(text: &[u8]) -> Option<Level> {
    find_in_object(text, |key, raw_value| match (key, raw_value) {
        (b"log", [b'{', ..]) => find_in_object(raw_value, from_field),
        // A Kubernetes Event.
        (b"type", b"\"Warning\"") => Some(Level::Warn),
        _ => from_field(key, raw_value),
    })
}

type ReadMember = fn(&[u8], &[u8]) -> Option<Level>;

fn find_in_object(text: &[u8], read: ReadMember) -> Option<Level> {
    let mut search = MemberSearch { read, level: None };
    // The parser reports the unread rest of the object as an error.
    let _ = serde_json::Deserializer::from_slice(text).deserialize_map(&mut search);
    search.level
}

struct MemberSearch {
    read: ReadMember,
    level: Option<Level>,
}

impl<'de> Visitor<'de> for &mut MemberSearch {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        while self.level.is_none()
            && let Some((key, value)) = members.next_entry::<&RawValue, &RawValue>()?
        {
            self.level = (self.read)(key.get().trim_matches('"').as_bytes(), value.get().as_bytes());
        }
        Ok(())
    }
}

/// `E0102 15:04:05.000000 …`
fn from_klog(text: &[u8]) -> Option<Level> {
    let [letter, b'0'..=b'1', b'0'..=b'9', b'0'..=b'3', b'0'..=b'9', b' ', _, _, b':', ..] = text else { return None };

    match letter {
        b'I' => Some(Level::Info),
        b'W' => Some(Level::Warn),
        b'E' => Some(Level::Error),
        b'F' => Some(Level::Fatal),
        _ => None,
    }
}

/// A level counts if it is in capitals or in brackets, or is the first word and ends with a colon or a tab.
fn from_prefix(text: &[u8]) -> Option<Level> {
    let mut rest = &text[..text.len().min(PREFIX_BYTES)];
    let has_header = rest.first().is_some_and(|byte| !byte.is_ascii_alphabetic()) || rest.get(1) == Some(&b',');
    let mut is_first_word = true;

    for _ in 0..PREFIX_WORDS {
        rest = skip_spaces_and_colors(rest);
        let is_bracketed = matches!(rest.first()?, b'[' | b'<');
        rest = skip_spaces_and_colors(&rest[usize::from(is_bracketed)..]);

        let (word, after) = rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_alphabetic()).count());
        let is_marked = match after.first() {
            Some(b'=' | b'"') => return None,
            Some(b'_' | b'-' | b'.' | b'/') => false,
            Some(b']' | b'>') if is_bracketed => true,
            Some(b':' | b'\t') if is_first_word => true,
            _ => word.iter().all(u8::is_ascii_uppercase),
        };
        if is_marked && let Some(level) = from_name(word) {
            return Some(level);
        }
        if !has_header {
            return None;
        }

        is_first_word &= word.is_empty() || is_bracketed;
        let end = after.iter().position(|byte| byte.is_ascii_whitespace() || matches!(byte, b']' | b'|'))?;
        rest = &after[end + 1..];
    }
    None
}

fn skip_spaces_and_colors(text: &[u8]) -> &[u8] {
    let mut rest = text.trim_ascii_start();
    while rest.starts_with(b"\x1b[")
        && let Some(end) = memchr::memchr(b'm', rest)
    {
        rest = rest[end + 1..].trim_ascii_start();
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stated_level_counts_on_both_channels() {
        for (line, expected) in [
            (r#"{"request":{"level":"error"},"Level":"WARNING","msg":"cut o"#, Level::Warn),
            (r#"{"log":{"level":"debug"}}"#, Level::Debug),
            (r#"{"level":60}"#, Level::Fatal),
            (r#"{"reason":"BackOff","type":"Warning"}"#, Level::Warn),
            (r#"ts=1 msg="a \" level=error" level="debug""#, Level::Debug),
            ("W0102 15:04:05.000000 1 main.go:1] ERROR", Level::Warn),
            ("2026-01-02T03:04:05Z  INFO raftsman: raised level=error", Level::Info),
            ("2026/01/02 03:04:05 [notice] 1#1: start", Level::Info),
            ("2026-01-02 03:04:05,678 - shop - CRITICAL - down", Level::Fatal),
            ("2026-01-02 03:04:05 UTC [1] LOG:  ready", Level::Info),
            ("2026-01-02T03:04:05Z\twarn\tslow", Level::Warn),
            ("[2026-01-02T03:04:05][WARN ][node] slow", Level::Warn),
            ("\x1b[33mWARN\x1b[0m slow", Level::Warn),
            ("DEBUG:root:x", Level::Debug),
            ("panic: nil map", Level::Fatal),
        ] {
            for channel in [Channel::Stdout, Channel::Stderr] {
                assert_eq!(Level::of(line.as_bytes(), channel), expected, "{line}");
            }
        }
    }

    #[test]
    fn other_lines_have_the_level_of_their_channel() {
        for line in ["", "[", "{", "no ERROR here", "DEBUG=1", "LOG_DIR is set", "GET /?level=warn", "0 error found"] {
            assert_eq!(Level::of(line.as_bytes(), Channel::Stdout), Level::Info, "{line}");
            assert_eq!(Level::of(line.as_bytes(), Channel::Stderr), Level::Error, "{line}");
        }
    }
}
