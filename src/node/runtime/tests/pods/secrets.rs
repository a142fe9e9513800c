//! What a container's keys and environment are exposed to.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::kit::{TestHost, log, pod, wait_for_exit};
use crate::pods::common::{exec_output, exec_request, leftovers};
use raftsman_runtime::interface::{ContainerSpec, LogOptions, Pods as _};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const SECRET: &str = "planted-password";

fn container_with_secret(machine: &TestHost, name: &str) -> ContainerSpec {
    let mut spec = machine.shell(name, &format!("sleep 600; : {SECRET}"));
    spec.env = vec![("PASSWORD".to_owned(), SECRET.to_owned())];

    spec
}

/// The files that have the secret and would be in a copy of the disk.
fn revealing_files(directory: &Path) -> Vec<PathBuf> {
    let disk = fs::metadata(directory).unwrap().dev();
    let mut files = Vec::new();

    for entry in fs::read_dir(directory).unwrap().flatten() {
        let Some(metadata) = entry.metadata().ok().filter(|metadata| metadata.dev() == disk) else { continue };

        if metadata.is_dir() {
            files.extend(revealing_files(&entry.path()));
        } else if metadata.is_file() && fs::read_to_string(entry.path()).is_ok_and(|text| text.contains(SECRET)) {
            files.push(entry.path());
        }
    }

    files
}

#[tokio::test(flavor = "multi_thread")]
async fn environment_leaves_the_disk_and_exec_still_has_it() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    pods.start_container("a", &container_with_secret(&machine, "old")).await.unwrap();
    assert_eq!(revealing_files(&pods.pod_dir("a")).len(), 2, "the previous release needs the spec and the record");

    pods.keep_specs_in_memory().unwrap();
    pods.start_container("a", &container_with_secret(&machine, "new")).await.unwrap();
    let migration = async {
        while !revealing_files(&pods.pod_dir("a")).is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), migration).await.unwrap();

    drop(pods);
    let pods = machine.agent().await;
    for name in ["old", "new"] {
        let output = exec_output(&pods, "a", exec_request(name, "echo $PASSWORD", false)).await;
        assert_eq!(output, (0, format!("{SECRET}\n")), "{name}");
    }

    pods.remove_pod("a").await.unwrap();
    assert_eq!(leftovers(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_container_and_exec_has_its_own_session_keyring() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    // With an unmasked /proc/keys, a user without keys of its own sees only the keyring that it possesses.
    let script = "grep ' _ses:' /proc/keys";
    let unmasked = |name: &str, script: &str| {
        let mut spec = machine.shell(name, script);
        spec.security.privileged = true;
        spec.security.run_as_user = Some(54321);
        spec
    };

    let mut listings = Vec::new();
    for name in ["one", "two"] {
        pods.start_container("a", &unmasked(name, script)).await.unwrap();
        wait_for_exit(&pods, "a", name).await;
        listings.push(log(&pods, "a", name, LogOptions::default()).await);
    }

    pods.start_container("a", &unmasked("idle", "sleep 600")).await.unwrap();
    for _ in 0..2 {
        listings.push(exec_output(&pods, "a", exec_request("idle", script, false)).await.1);
    }

    assert!(listings.iter().all(|listing| listing.lines().count() == 1), "{listings:?}");
    let serials: BTreeSet<_> = listings.iter().map(|listing| listing.split(' ').next()).collect();
    assert_eq!(serials.len(), 4, "{listings:?}");

    pods.remove_pod("a").await.unwrap();
}
