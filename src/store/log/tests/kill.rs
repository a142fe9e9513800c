//! Kills a log writer with SIGKILL repeatedly at random moments: while opening, writing and recycling.
//!
//! `RAFTSMAN_TEST_KILL_SECONDS` sets the duration (default 10).

use crate::files::RealFiles;
use crate::files::faulty::Rng;
use crate::log::OpenLog;
use crate::log::tests::crash::{Model, Step, options, read_model, stage, workload};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

const DIRECTORY_ENV: &str = "RAFTSMAN_TEST_KILL_DIRECTORY";
const ROUND_ENV: &str = "RAFTSMAN_TEST_KILL_ROUND";
const SECONDS_ENV: &str = "RAFTSMAN_TEST_KILL_SECONDS";

/// More than a process writes before it is killed.
const BATCHES: usize = 400;

fn open(directory: &Path) -> OpenLog {
    OpenLog::open(Arc::new(RealFiles::open(directory).unwrap()), "killed", 1, options()).unwrap()
}

fn work(round: u64, from: &Model) -> Vec<Vec<Step>> {
    workload(round, from, BATCHES)
}

/// Not a real test: the child process that gets killed. Prints a line for each synced batch.
#[test]
fn writes_until_killed() {
    let (Ok(directory), Ok(round)) = (std::env::var(DIRECTORY_ENV), std::env::var(ROUND_ENV)) else {
        return;
    };
    let mut opened = open(Path::new(&directory));
    let batches = work(round.parse().unwrap(), &read_model(&opened));
    for batch in batches {
        batch.iter().for_each(|step| stage(&mut opened.appender, step).unwrap());
        opened.appender.flush().unwrap();
        let mut out = std::io::stdout().lock();
        out.write_all(b"synced\n").unwrap();
        out.flush().unwrap();
    }
    opened.appender.close().unwrap();
}

#[test]
fn synced_batches_survive_sigkill() {
    let seconds = std::env::var(SECONDS_ENV).map_or(10, |seconds| seconds.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let mut rng = Rng(seconds);
    let mut model = read_model(&open(directory.path()));
    let (mut round, mut synced) = (0, 0);
    while Instant::now() < deadline {
        round += 1;
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "log::tests::kill::writes_until_killed", "--nocapture"])
            .env(DIRECTORY_ENV, directory.path())
            .env(ROUND_ENV, round.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        std::thread::sleep(Duration::from_micros(rng.below(60_000)));
        child.kill().unwrap();
        child.wait().unwrap();
        let lines = out.lines().map_while(Result::ok).filter(|line| line.ends_with("synced")).count();
        // Expect that many batches, and possibly part of the next one.
        let mut candidates = vec![model.clone()];
        for (n, batch) in work(round, &model).iter().enumerate().take(lines + 1) {
            let from = candidates.pop().unwrap();
            candidates = vec![from];
            for step in batch {
                let now = candidates[candidates.len() - 1].clone();
                candidates.extend(now.states_during(step));
            }
            if n < lines {
                candidates.drain(..candidates.len() - 1);
            }
        }
        let found = read_model(&open(directory.path()));
        assert!(candidates.contains(&found), "round {round}, {lines} batches: found {found:?}\nmay be {candidates:?}");
        model = found;
        synced += lines;
    }
    println!("{round} kills, {synced} synced batches");
    assert!(synced > 0);
}
