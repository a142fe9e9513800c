//! Each fault takes effect, spares the neighbour, and ends when it is stopped.

use super::target::{FaultHelper, PAUSE, Target};
use anyhow::{Context, Result, ensure};
use raftsman_api::faults::{Direction, PodFault};
use std::time::Duration;

const SYNCED_WRITE: &str = "dd if=/dev/zero of=/data/file bs=4096 count=1 conv=fsync";
const PRESSURE_KIB: u64 = 200_000;

pub fn on_network(target: &Target<'_>) -> Result<()> {
    for fault in [
        PodFault::Delay { peers: None, latency_ms: 3000 },
        PodFault::Bandwidth { peers: None, bits_per_second: 8 },
        PodFault::Loss { peers: None, direction: Direction::To, percent: 100 },
        PodFault::Partition { peers: Some(vec![target.peer_address]), direction: Direction::From },
    ] {
        ensure_breaks(target, &fault, || target.connects())?;
    }

    let lookup = "timeout 2 nslookup kubernetes.default.svc.cluster.local";
    ensure_breaks(target, &PodFault::DnsFailure, || target.succeeds(lookup))?;

    let loss = PodFault::Loss { peers: None, direction: Direction::Both, percent: 99 };
    target.start_for(&loss, Duration::from_secs(2))?;
    target.wait("a fault that is not stopped expires", || target.connects())
}

pub fn on_processes(target: &Target<'_>) -> Result<()> {
    ensure_breaks(target, &PAUSE, || target.succeeds("! grep stopped /proc/1/status"))?;

    let cpu = PodFault::CpuPressure { container: None, workers: 1 };
    ensure_pressure(target, &cpu, |helper| helper.cpu_seconds >= 1)?;
    let memory = PodFault::MemoryPressure { container: None, bytes: PRESSURE_KIB << 10 };
    ensure_pressure(target, &memory, |helper| helper.resident_kib >= PRESSURE_KIB)?;

    target.run("touch /first-run")?;
    target.start_for(&PodFault::ContainerKill { container: None }, Duration::ZERO)?;
    target.wait("a killed container restarts", || target.succeeds("test ! -e /first-run"))
}

pub fn on_volumes(target: &Target<'_>) -> Result<()> {
    target.run("echo kept | dd of=/data/synced conv=fsync && echo lost >/data/unsynced")?;
    target.start_for(&PodFault::PowerCut, Duration::ZERO)?;
    target.wait("a power cut drops unsynced data, and only that", || {
        target.succeeds("grep kept /data/synced && test ! -s /data/unsynced")
    })?;

    let many_writes = format!("timeout 3 sh -c 'for i in $(seq 20); do {SYNCED_WRITE}; done'");
    ensure_breaks(target, &PodFault::VolumeSlow { volume: None, iops: 2 }, || target.succeeds(&many_writes))?;

    let large_write = "dd if=/dev/zero of=/data/big bs=1M count=1 conv=fsync && rm /data/big";
    ensure_breaks(target, &PodFault::VolumeFull { volume: None }, || target.succeeds(large_write))?;

    ensure_breaks(target, &PodFault::VolumeFail { volume: None }, || target.succeeds(SYNCED_WRITE))?;
    target.run("grep kept /data/synced").context("a failed volume has lost synced data")?;

    target.wait_for_loop_devices("recovery leaves each volume one loop device", 2)
}

/// Checks that `works` is false during the fault, and only then.
fn ensure_breaks(target: &Target<'_>, fault: &PodFault, works: impl Fn() -> Result<bool>) -> Result<()> {
    target.wait(&format!("the target works before {fault:?}"), &works)?;

    target.start(fault).with_context(|| format!("start {fault:?}"))?;
    ensure!(!works().with_context(|| format!("during {fault:?}"))?, "{fault:?} has no effect");
    target.cluster.k(&format!("exec peer -- {SYNCED_WRITE}")).with_context(|| format!("the neighbour of {fault:?}"))?;

    target.stop()?;
    target.wait(&format!("{fault:?} ends"), &works)
}

/// Checks that a process in the target's cgroup uses enough of a resource during the fault, and then exits.
fn ensure_pressure(target: &Target<'_>, fault: &PodFault, is_enough: fn(&FaultHelper) -> bool) -> Result<()> {
    target.start(fault)?;
    target.wait(&format!("{fault:?} takes effect"), || {
        let helper = target.helper()?.context("no process applies the fault")?;
        let cgroups = std::fs::read_to_string(format!("/proc/{}/cgroup", helper.pid))?;

        ensure!(cgroups.contains(&target.uid), "the process is outside the pod: {cgroups}");
        ensure!(is_enough(&helper), "{helper:?}");
        Ok(true)
    })?;

    target.stop()?;
    target.wait(&format!("{fault:?} ends"), || Ok(target.helper()?.is_none()))
}
