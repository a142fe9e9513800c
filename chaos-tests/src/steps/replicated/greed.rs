//! A user whose volumes all write at full speed, and then all ask for more space at once.

use super::block_writer::{IMAGE, IMAGE_REFERENCE};
use super::testbed::{TIMEOUT, Testbed, with_cluster};
use super::workload::claim;
use crate::cluster::Cluster;
use crate::faults::Fault as _;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use raftsman_api::replicated::{Demand, HealthState, Record};
use serde_json::json;
use std::time::Duration;

const CLAIMS: [&str; 5] = ["a", "b", "c", "d", "e"];
const SIZE_MIB: u64 = 256;
/// Their logs are as long as that of any volume.
const LARGE_CLAIMS: [&str; 2] = ["y", "z"];
const LARGE_SIZE_MIB: u64 = 1024;
/// A node's disk has room for one such expansion, but not for all.
const EXPANDED_SIZE_MIB: u64 = 640;
/// The default eviction threshold.
const RESERVE_PERCENT: u64 = 5;

const WRITER_NODE: &str = "n1";
const LAGGING_NODE: &str = "n3";
/// Shorter than a request's timeout, so that the leader keeps what it has sent.
const LAG: Duration = Duration::from_secs(2);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

pub fn exhausts_nothing(c: &Cluster, _: &mut Measurements) -> Result<()> {
    with_cluster(c, IMAGE, |testbed| {
        writers_stay_within_their_demand(testbed, &LARGE_CLAIMS, LARGE_SIZE_MIB)?;
        testbed.cluster().k("delete pvc --all --timeout=120s")?;
        testbed
            .cluster()
            .wait("the volumes are gone", TIMEOUT, || Ok(testbed.cluster().k("get pv -oname")?.is_empty()))?;

        writers_stay_within_their_demand(testbed, &CLAIMS, SIZE_MIB)?;
        wait_until_healthy(testbed)?;

        absent_copy_delays_expansion(testbed)?;
        expansions_spare_the_reserve(testbed)
    })
}

/// Leaves the claims without their pods.
fn writers_stay_within_their_demand(testbed: &Testbed, claims: &[&str], size_mib: u64) -> Result<()> {
    let c = testbed.cluster();
    for name in claims {
        c.apply(&format!("{}\n{}", claim(name, "ReadWriteOnce", &format!("{size_mib}Mi")), writer(name)))?;
    }
    c.k("wait --for=condition=Ready pod --all --timeout=120s")?;

    let peak = peak_memory_during(testbed, || disturb_writers(testbed, claims))? / claims.len() as u64;
    println!("figure  peak memory of a busy copy of {size_mib} MiB: {} MiB", peak >> 20);
    ensure!(peak <= Demand::copy(size_mib << 20).memory, "the copies took more memory than their node counts on");

    c.k("delete pod --all --timeout=120s").map(drop)
}

/// Overwrites its volume for ever, and prints a line after each round. A failed write ends the pod.
fn writer(name: &str) -> String {
    let script = "while dd if=/dev/zero of=/data/file bs=1M count=64 conv=notrunc,fsync 2>/dev/null; do echo; done";
    let container = json!({
        "name": "main", "image": IMAGE_REFERENCE, "command": ["sh", "-c", script],
        "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
        "spec": {
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
            "nodeSelector": { "kubernetes.io/hostname": WRITER_NODE },
            "containers": [container],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": name } }],
        },
    });

    pod.to_string()
}

/// Fills the buffers for a follower that lags, and then makes all copies replay their logs at once.
fn disturb_writers(testbed: &Testbed, claims: &[&str]) -> Result<()> {
    let c = testbed.cluster();
    wait_for_round(c, claims)?;

    testbed.signal(LAGGING_NODE, "volume-process", Signal::SIGSTOP)?;
    std::thread::sleep(LAG);
    testbed.signal(LAGGING_NODE, "volume-process", Signal::SIGCONT)?;
    wait_for_round(c, claims)?;

    testbed.nodes().try_for_each(|node| testbed.signal(node, "volume-process", Signal::SIGKILL))?;
    wait_for_round(c, claims)
}

/// Waits until every writer has begun and finished another round.
fn wait_for_round(c: &Cluster, claims: &[&str]) -> Result<()> {
    let rounds = |name: &str| c.k(&format!("logs {name}")).map(|log| log.lines().count());
    let before: Vec<usize> = claims.iter().copied().map(rounds).collect::<Result<_>>()?;

    for (name, before) in claims.iter().zip(before) {
        c.wait(&format!("{name} writes on"), TIMEOUT, || Ok(rounds(name)? >= before + 2))?;
    }
    Ok(())
}

/// Of the node whose volume process took most.
fn peak_memory_during(testbed: &Testbed, work: impl FnOnce() -> Result<()> + Send) -> Result<u64> {
    std::thread::scope(|scope| {
        let work = scope.spawn(work);

        let mut peak = 0;
        while !work.is_finished() {
            let processes = testbed.nodes().flat_map(|node| testbed.lab.processes(node, "volume-process"));
            peak = processes.filter_map(private_memory).fold(peak, u64::max);
            std::thread::sleep(SAMPLE_INTERVAL);
        }

        work.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        ensure!(peak > 0, "no volume process was measured");
        Ok(peak)
    })
}

/// Without the binary's pages. `None` if the process has ended.
fn private_memory(pid: i32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let bytes = |field: &str| -> Option<u64> {
        let value = status.lines().find_map(|line| line.strip_prefix(field))?;
        Some(value.trim_end_matches("kB").trim().parse::<u64>().ok()? << 10)
    };

    Some(bytes("RssAnon:")? + bytes("RssShmem:")?)
}

fn wait_until_healthy(testbed: &Testbed) -> Result<()> {
    for name in CLAIMS {
        testbed.cluster().wait(&format!("{name} is healthy"), TIMEOUT, || {
            let record = testbed.record_of(name)?;
            Ok(record.health.state == HealthState::Healthy && record.attachment.is_none())
        })?;
    }
    Ok(())
}

fn request(c: &Cluster, name: &str, mebibytes: u64) -> Result<()> {
    c.apply(&claim(name, "ReadWriteOnce", &format!("{mebibytes}Mi"))).map(drop)
}

fn size_mib(record: &Record) -> Result<u64> {
    Ok(record.group.as_ref().context("the volume has no group")?.size >> 20)
}

/// The request comes while the masters still take the node for ready.
fn absent_copy_delays_expansion(testbed: &Testbed) -> Result<()> {
    let c = testbed.cluster();
    let [name, ..] = CLAIMS;

    let mut cut = testbed.cut_power(&[WRITER_NODE])?;
    request(c, name, SIZE_MIB + 1)?;

    let waited = c.wait("the expansion waits for the copy", TIMEOUT, || {
        let record = testbed.record_of(name)?;
        ensure!(record.health.message.contains("cannot grow") && size_mib(&record)? == SIZE_MIB, "{record:?}");
        Ok(true)
    });
    waited.and(cut.heal(&testbed.lab))?;

    c.wait("the volume grows", TIMEOUT, || Ok(size_mib(&testbed.record_of(name)?)? > SIZE_MIB))?;
    wait_until_healthy(testbed)
}

/// One command sends all requests, so the masters compare each with the same figure of free space.
fn expansions_spare_the_reserve(testbed: &Testbed) -> Result<()> {
    let c = testbed.cluster();
    c.apply(&CLAIMS.map(|name| claim(name, "ReadWriteOnce", &format!("{EXPANDED_SIZE_MIB}Mi"))).join("\n"))?;

    let mut refusals = 0;
    c.wait("each volume has grown, or says why not", TIMEOUT, || {
        refusals = 0;
        for name in CLAIMS {
            let record = testbed.record_of(name)?;
            let is_refused = record.health.message.contains("disk");
            ensure!(is_refused || size_mib(&record)? == EXPANDED_SIZE_MIB, "{name}: {record:?}");
            refusals += usize::from(is_refused);
        }
        Ok(true)
    })?;

    for node in testbed.nodes() {
        let disk = statvfs(&testbed.lab.disks.mount_point(node))?;
        let free = 100 * disk.blocks_available() / disk.blocks();

        println!("figure  free disk of {node} after {refusals} refused expansions: {free} %");
        ensure!(refusals > 0 && free >= RESERVE_PERCENT, "the expansions have taken the reserve of {node}");
    }

    wait_until_healthy(testbed)
}
