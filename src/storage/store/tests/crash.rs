//! Crash tests: a member killed by SIGKILL at any moment loses no acknowledged write.
//!
//! `RAFTSMAN_TEST_KILL_SECONDS` sets the test's duration (default 20).

use crate::harness::{certificate, committed, create, key, test_ca};
use raftsman_state::store::Store;
use raftsman_store::sim::SimRng;
use raftsman_store::{MemberAddress, RaftStore, StoreConfig};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

const DIRECTORY_ENV: &str = "RAFTSMAN_TEST_CRASH_DIRECTORY";
const SECONDS_ENV: &str = "RAFTSMAN_TEST_KILL_SECONDS";
const ROUND_ENV: &str = "RAFTSMAN_TEST_CRASH_ROUND";
const SIGKILL: i32 = 9;

async fn open(directory: &Path) -> Arc<RaftStore> {
    let tls = certificate(&test_ca(), "m1");
    let member = MemberAddress { id: 1, name: "m1".into(), address: "127.0.0.1:1".parse().unwrap() };
    let mut config = StoreConfig::new("crash", 1, vec![member], directory, tls);
    config.snapshot_every = 64;
    RaftStore::open(config).await.unwrap()
}

/// Prints each name once its write is acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "child process of killed_member_keeps_acknowledged_writes"]
async fn writes_until_killed() {
    let directory = std::env::var(DIRECTORY_ENV).expect(DIRECTORY_ENV);
    let round = std::env::var(ROUND_ENV).expect(ROUND_ENV);

    let store = open(Path::new(&directory)).await;
    let mut writers = Vec::new();
    for writer in 0..4 {
        let store = store.clone();
        let round = round.clone();
        writers.push(tokio::spawn(async move {
            for n in 0.. {
                let name = format!("r{round}-w{writer}-{n}");
                assert!(committed(&store.propose(create(&name, "x")).await.unwrap()));

                let mut out = std::io::stdout().lock();
                writeln!(out, "ack {name}").unwrap();
                out.flush().unwrap();
            }
        }));
    }

    for writer in writers {
        writer.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_member_keeps_acknowledged_writes() {
    let seconds = std::env::var(SECONDS_ENV).map_or(20, |seconds| seconds.parse().unwrap());
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let directory = tempfile::tempdir().unwrap();

    let mut acknowledged: Vec<String> = Vec::new();
    let mut rng = SimRng::new(seconds);
    let mut kills = 0u64;

    // The store is checked after every fifth kill, so the run ends with one of those.
    while kills == 0 || !kills.is_multiple_of(5) || Instant::now() < deadline {
        kills += 1;
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "crash::writes_until_killed", "--ignored", "--nocapture"])
            .env(DIRECTORY_ENV, directory.path())
            .env(ROUND_ENV, kills.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();

        let out = BufReader::new(child.stdout.take().unwrap());
        let (first_ack_tx, first_ack_rx) = std::sync::mpsc::channel();
        let reader = std::thread::spawn(move || {
            let mut names = Vec::new();
            for line in out.lines() {
                let Ok(line) = line else { break };
                // The test harness prints before the first line too.
                if let Some((_, name)) = line.split_once("ack ") {
                    names.push(name.to_owned());
                    let _ = first_ack_tx.send(());
                }
            }
            names
        });

        // Every fourth kill hits the store while it opens, the others while it writes.
        if !kills.is_multiple_of(4) {
            first_ack_rx.recv_timeout(Duration::from_secs(30)).expect("nothing was acknowledged");
        }
        std::thread::sleep(Duration::from_micros(rng.range(0..150_000)));
        child.kill().unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(SIGKILL), "the writer failed before kill {kills}");
        acknowledged.extend(reader.join().unwrap());

        if !kills.is_multiple_of(5) {
            continue;
        }

        let store = open(directory.path()).await;
        let view = store.read().await.unwrap();
        for name in &acknowledged {
            assert!(view.get(&key(name)).is_some(), "{name} was acknowledged and is gone");
        }

        // No duplicates and no gaps: there are as many objects as revisions.
        let objects = view.list(&key("x").resource, None).count() as u64;
        assert_eq!(objects, view.revision());
        store.shutdown().await;
    }

    println!("{} acknowledged writes, {kills} kills", acknowledged.len());
    assert!(!acknowledged.is_empty());
}
