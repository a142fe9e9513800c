use super::*;
use clap::{CommandFactory, FromArgMatches, Parser};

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
