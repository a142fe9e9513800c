//! Seeded faults against the writer that checks every block.

use super::block_writer::{self, BlockWriter};
use super::schedule::{self, Fault, Kind, Target};
use super::testbed::{TIMEOUT, Testbed, with_cluster};
use crate::cluster::Cluster;
use crate::environment;
use crate::faults::Fault as _;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::time::{Duration, Instant};

const DEFAULT_FAULTS: u64 = 200;

pub fn against_block_writer(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let count = environment::number("RAFTSMAN_VOLUME_FAULTS")?.unwrap_or(DEFAULT_FAULTS);
    let seed = environment::number("RAFTSMAN_VOLUME_SEED")?.unwrap_or_else(|| rand::random::<u32>().into());
    println!("        {count} faults with RAFTSMAN_VOLUME_SEED={seed}");

    with_cluster(c, block_writer::IMAGE, |testbed| {
        let c = testbed.cluster();
        c.apply(&block_writer::workload().claim())?;
        block_writer::deploy(c)?;

        BlockWriter::write_during(c, seed, |writer| {
            for (number, fault) in (1..=count).zip(schedule::generate(seed)) {
                let recovery = run(testbed, writer, fault);
                let recovery = recovery.with_context(|| format!("fault {number} of seed {seed}, {fault:?}"))?;

                println!("        {number}: {fault:?}; whole after {recovery:.1?}");
                measurements.add("end of a fault to three healthy copies and all blocks checked", recovery);
            }

            println!(
                "figure  faults: {count}; writes: {}; processes of the writer: {}",
                writer.writes(),
                writer.servers()
            );
            let [holder, ..] = testbed.wait_until_steady()?;
            testbed.check_file_system(holder)
        })
    })
}

/// Returns the time from the fault's end until all is well again.
fn run(testbed: &Testbed, writer: &BlockWriter, fault: Fault) -> Result<Duration> {
    let c = testbed.cluster();
    let nodes = testbed.wait_until_steady()?;
    // The pod that has just become ready may not have responded yet.
    writer.wait_for_writes(c)?;
    let servers = writer.servers();

    if let Some(delay) = fault.into_rebuild {
        lose_copy(testbed, node(nodes, Target::OtherFollower))?;
        std::thread::sleep(delay);
    }

    inject(testbed, nodes, fault.kind, || {
        std::thread::sleep(fault.duration);

        let is_needed = fault.kind.must_stay_available() && fault.into_rebuild.is_none();
        if is_needed { writer.wait_for_writes(c).context("during the fault") } else { Ok(()) }
    })?;

    let healed = Instant::now();
    writer.check_all(c)?;
    testbed.wait_until_steady()?;

    ensure!(fault.kind.may_end_pod() || writer.servers() == servers, "the pod was restarted or replaced");
    Ok(healed.elapsed())
}

fn node([holder, follower, other]: [&'static str; 3], target: Target) -> &'static str {
    match target {
        Target::Holder => holder,
        Target::Follower => follower,
        Target::OtherFollower => other,
    }
}

/// Gives a node an empty disk for its copy, and returns when the rebuild begins.
fn lose_copy(testbed: &Testbed, node: &str) -> Result<()> {
    let directory = testbed.copy_dir(node, &testbed.volume()?);

    testbed.lab.host("kill", node)?;
    std::fs::remove_dir_all(&directory).with_context(|| directory.display().to_string())?;
    testbed.lab.disks.sync(node)?;
    testbed.lab.start(node)?;

    testbed.cluster().wait("a new copy is created", TIMEOUT, || Ok(directory.exists())).map(drop)
}

/// The fault lasts while `meanwhile` runs, and is healed even if that fails, so that the cluster can be diagnosed.
fn inject(testbed: &Testbed, nodes: [&'static str; 3], kind: Kind, meanwhile: impl Fn() -> Result<()>) -> Result<()> {
    let lab = &testbed.lab;
    let cut_power = |hosts: &[&str]| {
        let mut cut = testbed.cut_power(hosts)?;
        meanwhile().and(cut.heal(lab))
    };

    match kind {
        Kind::PowerCut(target) => cut_power(&[node(nodes, target)]),
        Kind::PowerCutOfFollowers => cut_power(&nodes[1..]),
        Kind::PowerCutOfNodes => cut_power(&nodes),
        Kind::PowerCutOfAll => cut_power(&lab.hosts().collect::<Vec<_>>()),
        Kind::MastersLost => cut_power(&lab.cluster.masters()),
        Kind::Cut(target) => {
            lab.host("cut", node(nodes, target))?;
            meanwhile().and(lab.host("heal", node(nodes, target)))
        }
        Kind::AgentKill(target) => {
            lab.host("kill --process", node(nodes, target))?;
            meanwhile().and(lab.start(node(nodes, target)))
        }
        Kind::VolumeProcessKill(target) => {
            testbed.signal(node(nodes, target), "volume-process", Signal::SIGKILL)?;
            meanwhile()
        }
        Kind::KeeperKill => {
            testbed.signal(node(nodes, Target::Holder), "volume-keeper", Signal::SIGKILL)?;
            meanwhile()
        }
    }
}
