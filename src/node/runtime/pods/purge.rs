//! Removes all pods and state of an agent that is no longer running.

use crate::cgroup::{self, Hierarchies};
use crate::interface::RuntimeError;
use crate::pods::config::PodsConfig;
use crate::pods::{log_paths, pidfd, sandbox, status};
use raftsman_sys as sys;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long to wait for killed processes to disappear.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Removes the records that the pods of a state directory keep in memory because their disk was full. Call it just before
/// that directory is deleted, because its pods' directories name them. `state_dir` must be spelled as the agent's.
pub fn discard_spilled_records(state_dir: &Path) {
    let config = PodsConfig::new(state_dir, "");

    for uid in status::uids(&config).unwrap_or_default() {
        sandbox::discard_spilled_records(&config.pod(&uid));
    }
}

/// Kills every pod of a state directory and removes its cgroups, mounts and files, but keeps images. Used to tear down
/// a node after its agent has exited. Continues after errors and returns them all.
///
/// Only mounts in the caller's mount namespace are removed. An agent's private namespace disappears with its last
/// process.
pub fn purge(config: &PodsConfig) -> Vec<String> {
    let mut problems = Vec::new();
    let mut record_error = |result: std::io::Result<()>| {
        if let Err(error) = result {
            problems.push(error.to_string());
        }
    };

    match Hierarchies::detect() {
        Ok(hierarchies) => {
            // Kill the whole tree at once. On a hybrid host the supervisors' v2 cgroup also holds the containers'
            // processes, which die only once their pod's v1 cgroup is thawed.
            record_error(cgroup::kill_and_remove(&hierarchies, &config.cgroup_parent, KILL_TIMEOUT));
            cgroup::remove_empty_parents(&hierarchies, &config.cgroup_parent);
        }
        Err(error) => record_error(Err(error)),
    }

    let uids = match status::uids(config) {
        Ok(uids) => uids,
        // No agent has run yet, or an earlier purge has finished.
        Err(RuntimeError::Io { cause, .. }) if cause.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            record_error(Err(std::io::Error::other(error.to_string())));
            Vec::new()
        }
    };

    for uid in uids {
        log_paths::remove_pod_logs(config, &uid);
        sandbox::discard_spilled_records(&config.pod(&uid));
        let Ok(Some(processes)) = status::processes(&config.pod(&uid)) else {
            continue;
        };

        let deadline = Instant::now() + KILL_TIMEOUT;
        while pidfd::is_alive(processes.supervisor).unwrap_or(true) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    record_error(sys::unmount_below(&[&config.pins(), &config.pods()]));
    // The page may not exist.
    let _ = fs::remove_file(&config.lease_page);

    if problems.is_empty() {
        for directory in [config.pins(), config.pods(), config.trash()] {
            if directory.exists()
                && let Err(error) = fs::remove_dir_all(&directory)
            {
                problems.push(format!("{}: {error}", directory.display()));
            }
        }
    }

    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::supervisor::spill;

    #[test]
    fn only_the_spilled_records_of_one_state_directory_are_discarded() {
        assert!(nix::unistd::geteuid().is_root(), "this test needs root");

        let top = tempfile::tempdir().unwrap();
        let spilled = ["n1", "n2"].map(|host| {
            let pod = PodsConfig::new(top.path().join(host), "").pod("a");
            fs::create_dir_all(&pod.directory).unwrap();
            fs::write(pod.record(), "").unwrap();
            spill::write(&pod.released(), b"").unwrap();
            spill::location(&pod.released())
        });

        discard_spilled_records(&top.path().join("n1"));
        let remaining = spilled.each_ref().map(|file| file.exists());
        discard_spilled_records(&top.path().join("n2"));

        assert_eq!(remaining, [false, true]);
    }
}
