//! The processes that serve all tenants. They must last, and stay within their memory, from the first step to the last.
//!
//! They are recorded once for the run. A list taken at the start of each step would have the successor of a process that
//! the previous step's load ended just after that step's check.

use super::netns::on_host;
use super::testbed::{MASTER, NODE};
use crate::cluster::Cluster;
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// Peak resident memory of the master.
const MASTER_MAX_MIB: u64 = 1024;
/// Peak resident memory of the node's agent, and of its resolver.
const NODE_MAX_MIB: u64 = 512;

static RECORDED: Mutex<Vec<SharedProcess>> = Mutex::new(Vec::new());

pub fn record_master(c: &Cluster) -> Result<()> {
    record(c, MASTER, MASTER_MAX_MIB)
}

/// A step that restarts the node on purpose calls this again.
pub fn record_node(c: &Cluster) -> Result<()> {
    record(c, NODE, NODE_MAX_MIB)
}

fn record(c: &Cluster, host: &'static str, max_mib: u64) -> Result<()> {
    let current = SharedProcess::list(c, host, max_mib)?;

    let mut recorded = RECORDED.lock();
    recorded.retain(|process| process.host != host);
    recorded.extend(current);
    Ok(())
}

/// Describes the peaks of all recorded processes. Fails if one is too high, or if a process has ended.
pub fn check_peaks() -> Result<Vec<String>> {
    RECORDED.lock().iter().map(SharedProcess::check_peak).collect()
}

struct SharedProcess {
    host: &'static str,
    pid: u32,
    max_mib: u64,
}

impl SharedProcess {
    /// The host's main process and its resolver.
    fn list(c: &Cluster, host: &'static str, max_mib: u64) -> Result<Vec<Self>> {
        let main = std::fs::read_to_string(c.dir().join(host).join("pid"))?;
        let listeners = on_host(c, host, "ss --listening --udp --processes")?;

        let listening = listeners.split(',').filter_map(|field| field.strip_prefix("pid="));
        let pids: BTreeSet<u32> = listening.chain([main.trim()]).map(str::parse).collect::<Result<_, _>>()?;
        Ok(pids.into_iter().map(|pid| Self { host, pid, max_mib }).collect())
    }

    /// Describes the peak. Fails if it is too high, or if the process has ended.
    fn check_peak(&self) -> Result<String> {
        let Self { host, pid, max_mib } = self;
        let ended = || format!("process {pid} of {host} has ended");

        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).with_context(ended)?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).with_context(ended)?;
        let peak_mib = peak.trim_end_matches("kB").trim().parse::<u64>()? >> 10;

        ensure!(peak_mib <= *max_mib, "process {pid} of {host} took {peak_mib} MiB, more than {max_mib}");
        Ok(format!("{host} {peak_mib} MiB"))
    }
}
