#![allow(clippy::unwrap_used)]

use super::*;
use clap::{CommandFactory, FromArgMatches, Parser};
use std::time::Duration;

#[test]
fn parses_go_durations() {
    for (text, millis) in [("10s", 10_000), ("2m", 120_000), ("1h30m", 5_400_000), ("500ms", 500), ("0", 0), ("0s", 0)]
    {
        assert_eq!(parse_duration(text).unwrap(), Duration::from_millis(millis), "{text}");
    }
    for text in ["", "10", "s", "3d", "-1s", "1.2.3s", "1e400s"] {
        assert!(parse_duration(text).is_err(), "{text}");
    }
    assert_eq!(parse_timeout("10").unwrap(), Duration::from_secs(10));
    assert_eq!(parse_timeout("1m").unwrap(), Duration::from_secs(60));
    assert!(parse_timeout("soon").is_err());
}

#[derive(Debug, Parser)]
struct TestArgs {
    #[arg(short, long)]
    force: bool,
    #[arg(short = 't', long)]
    tty: bool,
    what: Option<String>,
}

#[test]
fn boolean_flag_accepts_explicit_value() {
    let read = |line: &str| {
        let args = std::iter::once("x").chain(line.split_whitespace());
        TestArgs::from_arg_matches(&with_boolean_values(TestArgs::command()).try_get_matches_from(args).unwrap())
            .unwrap()
    };
    assert!(!read("").force);
    assert!(!read("--force=false").force && read("--force=true").force);
    assert!(!read("--force --force=false").force, "the last one wins");
    let both = read("-ft name");
    assert!(both.force && both.tty);
    assert_eq!(read("--force name").what.as_deref(), Some("name"));
}
