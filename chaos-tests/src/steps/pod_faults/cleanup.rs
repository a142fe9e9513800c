//! A fault leaves nothing behind, even if nobody stops it.

use super::target::{MASTER, NODE, PAUSE, ProcessState, Target};
use crate::lab::run;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_api::faults::{Direction, PodFault};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

/// Longer than the lease that `raftsman chaos` renews.
const BEYOND_LEASE: Duration = Duration::from_secs(12);
const RESULT_FILE: &str = "result.json";

/// A `raftsman chaos` command that pauses the target for nine minutes. It gets SIGKILL when dropped.
struct PausingCommand {
    child: Child,
}

impl PausingCommand {
    /// Returns once the target is paused. The command writes its results to `out`.
    fn start(target: &Target<'_>, verb_and_flags: &str, out: &Path) -> Result<Self> {
        let c = target.cluster;
        let out = out.display();
        let line = format!(
            "chaos {verb_and_flags} --name {} --workload pod/target --fault container-pause --lasting 9m --for 10m \
             --probe-command true --report {out}/report.html --json {out}/{RESULT_FILE}",
            c.name
        );

        let command = Self { child: c.raftsman_command(&line).stdout(Stdio::null()).spawn()? };
        target.wait_for_state(&format!("chaos {verb_and_flags} pauses the target"), ProcessState::Stopped)?;
        Ok(command)
    }

    fn terminate(mut self, target: &Target<'_>) -> Result<()> {
        kill(Pid::from_raw(self.child.id().try_into()?), Signal::SIGTERM)?;

        target.wait("the command exits", || Ok(self.child.try_wait()?.is_some()))
    }
}

impl Drop for PausingCommand {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub fn without_renewals(target: &Target<'_>) -> Result<()> {
    let out = tempfile::tempdir()?;
    let command = PausingCommand::start(target, "run", out.path())?;
    std::thread::sleep(BEYOND_LEASE);
    ensure!(target.is_in_state(ProcessState::Stopped)?, "the fault has ended, although the command renews it");

    drop(command);
    target.wait_for_state("the fault ends with the command", ProcessState::Sleeping)?;

    let command = PausingCommand::start(target, "run", out.path())?;
    target.kill_process(MASTER)?;
    target.wait_for_state("the fault ends with the masters", ProcessState::Sleeping)?;

    drop(command);
    target.cluster.host("start", MASTER)?;
    target.wait("the new master accepts a fault", || target.start(&PAUSE).map(|()| true))?;
    target.wait_for_state("the target is paused", ProcessState::Stopped)?;

    target.stop()?;
    target.wait_for_state("the new master stops the fault", ProcessState::Sleeping)
}

pub fn after_agent_death(target: &Target<'_>) -> Result<()> {
    pause(target)?;
    target.kill_process(NODE)?;
    target.wait_for_state("the pause ends with the agent", ProcessState::Sleeping)?;
    target.start_node()?;

    pause(target)?;
    kill(target.helper()?.context("no process applies the pause")?.pid, Signal::SIGKILL)?;
    target.kill_process(NODE)?;
    ensure!(target.is_in_state(ProcessState::Stopped)?, "the pause has ended without the agent and its helper");
    target.start_node()?;
    target.wait_for_state("the next agent ends the pause", ProcessState::Sleeping)?;

    for fault in [
        PodFault::Partition { peers: None, direction: Direction::Both },
        PodFault::Delay { peers: None, latency_ms: 3000 },
    ] {
        target.start(&fault)?;
        ensure!(!target.connects()?, "{fault:?} has no effect");

        target.kill_process(NODE)?;
        target.start_node().with_context(|| format!("{fault:?} must end with the agent"))?;
    }

    Ok(())
}

fn pause(target: &Target<'_>) -> Result<()> {
    target.start(&PAUSE)?;
    target.wait_for_state("the target is paused", ProcessState::Stopped)
}

pub fn after_interrupted_search(target: &Target<'_>) -> Result<()> {
    let out = tempfile::tempdir()?;
    let finding = out.path().join("finding.yaml");

    PausingCommand::start(target, &format!("explore --save {}", finding.display()), out.path())?.terminate(target)?;
    target.wait_for_state("the search ends its fault", ProcessState::Sleeping)?;

    let result = std::fs::read_to_string(out.path().join(RESULT_FILE)).context("the search wrote no result")?;
    ensure!(result.contains("the run was interrupted"), "the result does not mention the interruption: {result}");
    ensure!(!finding.try_exists()?, "the search took the interruption for a finding");

    Ok(())
}

pub fn of_disks(target: &Target<'_>) -> Result<()> {
    let c = target.cluster;
    target.wait_for_loop_devices("each volume has one loop device", 2)?;

    c.k("delete pod peer --grace-period 1")?;
    target.wait_for_loop_devices("a deleted pod frees its device", 1)?;

    target.start(&PodFault::VolumeFail { volume: None })?;
    target.kill_process(NODE)?;

    let host_dir = c.dir().join(NODE);
    let network = format!("--net=/run/netns/{}-{NODE}", c.name);
    let config = format!("--config={}", host_dir.join("config.yaml").display());
    run("nsenter", &[&network, &c.raftsman.to_string_lossy(), "reset", "--yes", "--delete-volumes", &config])?;

    target.wait_for_loop_devices("reset frees the device of a failed disk", 0)?;
    ensure!(!host_dir.join("node").try_exists()?, "reset has left the node's directory");
    Ok(())
}
