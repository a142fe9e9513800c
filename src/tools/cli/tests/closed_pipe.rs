//! Tests of the binary: silent exit on a closed output pipe, and shell completion.

#![allow(clippy::unwrap_used)]

use std::process::{Command, Stdio};

#[test]
fn exits_silently_on_closed_pipe() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let raftsman = env!("CARGO_BIN_EXE_raftsman");
    let child = Command::new(raftsman).args(["completion", "bash"]).stdout(writer).stderr(Stdio::piped()).spawn();
    let output = child.unwrap().wait_with_output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert_eq!(output.status.code(), Some(141));
}

#[test]
fn completes_all_subcommands() {
    // The environment that the bash script sets to complete the first word.
    let env = [("RAFTSMAN_COMPLETE", "bash"), ("_CLAP_COMPLETE_INDEX", "1"), ("_CLAP_IFS", "\n")];
    let raftsman = env!("CARGO_BIN_EXE_raftsman");
    let output = Command::new(raftsman).args(["--", "raftsman", ""]).envs(env).output().unwrap();
    let candidates = String::from_utf8_lossy(&output.stdout);
    for command in ["up", "down", "serve", "host", "status", "restore", "get", "members"] {
        assert!(candidates.lines().any(|candidate| candidate.trim() == command), "{command}: {candidates}");
    }
}
