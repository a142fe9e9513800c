//! Inspects processes on the machine that runs all hosts.

use anyhow::{Context, Result};

/// The machine's PID for the init process of a single-container pod. Fails if the pod is not running.
pub fn init_pid(uid: &str) -> Result<u32> {
    let cgroup = format!("pod{uid}");
    let processes =
        std::fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let is_init = |pid: &u32| {
        let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        // PID 1 in its own PID namespace.
        let is_pid_1 = read("status").lines().any(|line| line.starts_with("NSpid:") && line.ends_with("\t1"));
        is_pid_1 && read("cgroup").contains(&cgroup)
    };
    processes.filter(|pid| *pid > 1).find(is_init).with_context(|| format!("no process runs in {cgroup}"))
}
