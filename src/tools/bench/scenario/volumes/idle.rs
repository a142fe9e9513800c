//! What attached volumes cost their node while nothing uses them.

use super::claims::{Claims, POD_NODE};
use anyhow::{Context, ensure};
use raftsman_api::replicated::CLASS;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// Few pods, so that their own cost hardly counts.
const VOLUMES_PER_POD: usize = 10;
/// The kernel initializes the inode tables of a new file system within this time.
const SETTLE_DELAY: Duration = Duration::from_secs(15);

/// The growth of the agent, the volume process and the keepers. The kernel's share is not included.
#[derive(Debug, Serialize)]
pub(super) struct IdleCost {
    volumes: u16,
    /// Of one core, for all volumes.
    cpu_percent: f64,
    /// By proportional set size, which counts the binary once.
    megabytes_each: f64,
}

impl fmt::Display for IdleCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { volumes, cpu_percent, megabytes_each } = self;

        write!(
            f,
            "{volumes} idle volumes cost their pods' node {cpu_percent:.1} % of a core, and {megabytes_each:.1} MB each."
        )
    }
}

struct Sample {
    cpu_percent: f64,
    bytes: f64,
}

pub(super) async fn measure(claims: &Claims, count: u16, period: Duration) -> anyhow::Result<IdleCost> {
    // The volume process would reuse the memory of the earlier measurements.
    claims.hosts.change("kill", POD_NODE)?;
    claims.hosts.change("start", POD_NODE)?;
    let before = sample(claims, period).await?;

    let names: Vec<String> = (0..count).map(|number| format!("idle-{number}")).collect();
    for (number, names) in names.chunks(VOLUMES_PER_POD).enumerate() {
        for name in names {
            claims.create(name, CLASS, "32Mi").await?;
        }
        claims.start_pod(&format!("idle-{number}"), names).await?;
    }

    let after = sample(claims, period).await?;
    Ok(IdleCost {
        volumes: count,
        cpu_percent: after.cpu_percent - before.cpu_percent,
        megabytes_each: (after.bytes - before.bytes) / 1e6 / f64::from(count),
    })
}

async fn sample(claims: &Claims, period: Duration) -> anyhow::Result<Sample> {
    tokio::time::sleep(SETTLE_DELAY).await;

    let processes = claims.hosts.processes(POD_NODE, &["host", "pods-volumes"])?;
    ensure!(!processes.is_empty(), "the processes of {POD_NODE} were not found");
    let cpu_time = || processes.iter().map(|process| crate::cluster::usage(process).cpu).sum::<Duration>();

    let start = cpu_time();
    tokio::time::sleep(period).await;
    let cpu_percent = 100.0 * cpu_time().saturating_sub(start).as_secs_f64() / period.as_secs_f64();

    let mut bytes = 0.0;
    for process in &processes {
        let path = process.join("smaps_rollup");
        let rollup = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        bytes += crate::cluster::status_field(&rollup, "Pss:") as f64 * 1024.0;
    }

    Ok(Sample { cpu_percent, bytes })
}
