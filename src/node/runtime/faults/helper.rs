//! The process that applies an [`Effect`]. It ends the effect if the agent dies or misses the deadline, and the agent
//! ends it otherwise, so the death of either leaves no fault behind. If both die, the next agent ends it.

use super::Effect;
use crate::supervisor;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::NamedTempFile;

pub(crate) const SUBCOMMAND: &str = "fault";
const READY: &str = "ready\n";
/// Lets the agent end the parts of a fault in order.
pub(crate) const DEADLINE_GRACE: Duration = Duration::from_secs(2);
const START_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Order {
    effect: Effect,
    group: String,
    duration: Duration,
}

/// An effect that lasts until this value is dropped, this process dies, or its duration is over.
pub struct ActiveEffect {
    order: Order,
    helper: Option<Child>,
    _journal_entry: NamedTempFile,
}

impl ActiveEffect {
    /// Applies an effect to a container's cgroup, and records it for [`end_stranded`].
    pub fn start(effect: Effect, group: &str, duration: Duration, journal_dir: &Path) -> io::Result<Self> {
        let order = Order { effect, group: group.to_owned(), duration };
        let order_json = serde_json::to_string(&order)?;

        // Not synced, because no effect survives a reboot.
        fs::create_dir_all(journal_dir)?;
        let journal_entry = NamedTempFile::new_in(journal_dir)?;
        fs::write(journal_entry.path(), &order_json)?;

        let (reports, output) = UnixStream::pair()?;
        reports.set_read_timeout(Some(START_TIMEOUT))?;

        let helper = Command::new("/proc/self/exe")
            .args([supervisor::COMMAND, SUBCOMMAND])
            .arg(order_json)
            .stdin(Stdio::piped())
            .stdout(OwnedFd::from(output))
            .spawn()?;
        let active = Self { order, helper: Some(helper), _journal_entry: journal_entry };

        let mut report = String::new();
        BufReader::new(reports).read_line(&mut report)?;
        match report.as_str() {
            READY => Ok(active),
            "" => Err(io::Error::other("the process that applies the fault was killed")),
            error => Err(io::Error::other(error.trim().to_owned())),
        }
    }
}

impl Drop for ActiveEffect {
    fn drop(&mut self) {
        if let Err(error) = self.order.effect.end(&self.order.group) {
            tracing::warn!(%error, cgroup = %self.order.group, "failed to end a fault");
        }

        if let Some(mut helper) = self.helper.take() {
            let _ = helper.kill();
            // In a fenced pod, the helper may not exit until the pod is thawed.
            let _ = std::thread::Builder::new().spawn(move || helper.wait());
        }
    }
}

/// Ends the effects of an earlier process. Must run before this process starts any.
pub fn end_stranded(journal_dir: &Path) {
    for entry in fs::read_dir(journal_dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if let Err(error) = end_recorded(&path) {
            tracing::warn!(%error, path = %path.display(), "failed to end a fault of the previous agent");
        }
    }
}

fn end_recorded(journal_entry: &Path) -> io::Result<()> {
    // An incomplete entry was never applied.
    if let Ok(order) = serde_json::from_slice::<Order>(&fs::read(journal_entry)?) {
        order.effect.end(&order.group)?;
    }
    fs::remove_file(journal_entry)
}

/// Entry point of the re-executed process.
pub(crate) fn run(args: &[String]) -> i32 {
    let Some(order) = args.first().and_then(|text| serde_json::from_str::<Order>(text).ok()) else { return 2 };

    // A signal to the agent's process group must not skip the cleanup.
    let signals: SigSet = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP].into_iter().collect();
    let _ = signals.thread_block();

    match order.effect.apply(&order.group) {
        Ok(()) => hold(&order),
        Err(error) => supervisor::report(&format!("{error}\n")),
    }

    i32::from(order.effect.end(&order.group).is_err())
}

fn hold(order: &Order) {
    supervisor::report(READY);

    // After the report, because an OOM kill is a valid outcome.
    let _memory = match order.effect {
        Effect::HoldMemory { bytes } => std::hint::black_box(vec![1_u8; bytes as usize]),
        _ => Vec::new(),
    };

    let agent = io::stdin();
    let timeout = PollTimeout::try_from(order.duration + DEADLINE_GRACE).unwrap_or(PollTimeout::MAX);
    let _ = poll(&mut [PollFd::new(agent.as_fd(), PollFlags::POLLIN)], timeout);
}
