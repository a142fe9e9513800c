//! Kills a log writer with SIGKILL repeatedly at random moments: while opening, writing and recycling.
//!
//! `RAFTSMAN_TEST_KILL_SECONDS` sets the duration (default 10).

use crate::files::RealFiles;
use crate::log::OpenLog;
use crate::log::tests::crash::{Model, Step, options, read_model, stage, workload};
use raftsman_util::splitmix::SplitMix64;
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

const DIRECTORY_ENV: &str = "RAFTSMAN_TEST_KILL_DIRECTORY";
const ROUND_ENV: &str = "RAFTSMAN_TEST_KILL_ROUND";
const SECONDS_ENV: &str = "RAFTSMAN_TEST_KILL_SECONDS";

/// The child prints these lines before it opens the log, before the first batch, and after each batch.
const OPENING: &str = "opening";
const WRITING: &str = "writing";
const SYNCED: &str = "synced";

const SIGKILL: i32 = 9;

/// More than a process writes before it is killed.
const BATCHES: usize = 400;

/// The number of kills even if a slow machine needs longer than the duration.
const MIN_ROUNDS: u64 = 20;

fn open(directory: &Path) -> OpenLog {
    OpenLog::open(Arc::new(RealFiles::open(directory).unwrap()), "killed", 1, options()).unwrap()
}

fn work(round: u64, from: &Model) -> Vec<Vec<Step>> {
    workload(round, from, BATCHES)
}

#[test]
#[ignore = "child process of synced_batches_survive_sigkill"]
fn writes_until_killed() {
    let directory = std::env::var(DIRECTORY_ENV).expect(DIRECTORY_ENV);
    let round = std::env::var(ROUND_ENV).expect(ROUND_ENV);

    println!("{OPENING}");
    let mut opened = open(Path::new(&directory));
    let batches = work(round.parse().unwrap(), &read_model(&opened));

    println!("{WRITING}");
    for batch in batches {
        batch.iter().for_each(|step| stage(&mut opened.appender, step).unwrap());
        opened.appender.flush().unwrap();
        println!("{SYNCED}");
    }

    opened.appender.close().unwrap();
}

#[test]
fn synced_batches_survive_sigkill() {
    let seconds = std::env::var(SECONDS_ENV).map_or(10, |seconds| seconds.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let mut rng = SplitMix64::new(seconds);

    let mut model = read_model(&open(directory.path()));
    let mut round = 0u64;
    let mut synced = 0;

    while round < MIN_ROUNDS || Instant::now() < deadline {
        round += 1;
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "log::tests::kill::writes_until_killed", "--ignored", "--nocapture"])
            .env(DIRECTORY_ENV, directory.path())
            .env(ROUND_ENV, round.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);

        // The delay counts from the child's progress, because a busy machine can take longer than that to start it.
        let (awaited, max_delay_micros) = match round % 4 {
            0 => (OPENING, 3_000),
            1 => (WRITING, 3_000),
            _ => (SYNCED, 50_000),
        };
        assert!(out.any(|line| line.ends_with(awaited)), "round {round}: the writer exited before {awaited:?}");
        std::thread::sleep(Duration::from_micros(rng.below(max_delay_micros)));

        child.kill().unwrap();
        let status = child.wait().unwrap();
        assert!(status.success() || status.signal() == Some(SIGKILL), "round {round}: the writer failed: {status}");
        let lines = usize::from(awaited == SYNCED) + out.filter(|line| line.ends_with(SYNCED)).count();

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

        let recovered = read_model(&open(directory.path()));
        assert!(
            candidates.contains(&recovered),
            "round {round}, {lines} batches: found {recovered:?}\nmay be {candidates:?}"
        );

        model = recovered;
        synced += lines;
    }

    println!("{round} kills, {synced} synced batches");
}
