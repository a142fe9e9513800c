//! The master of a host with both roles, as a child process of the node agent.
//!
//! A damaged store, a panic or the OOM killer then ends only the master, and the agent starts it again. A master that
//! hangs does not block the agent, but is killed only when the agent stops.
//!
//! The child's standard input is a socket: the child reports its start or its error there, and stops when the agent
//! closes it. The child never outlives the agent, so the unit and the pid file still describe the whole host.

use super::failure::{EXIT_INVALID_CONFIG, Failure};
use anyhow::Context;
use nix::sys::prctl;
use nix::sys::signal::Signal;
use raftsman_node::MasterExit;
use raftsman_util::error::error_chain;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The hidden command that the child runs.
pub const COMMAND: &str = "serve-master";

/// Any other line from the child is an error message.
const STARTED_LINE: &str = "started";
const MIN_RESTART_DELAY: Duration = Duration::from_millis(200);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(5);
/// A master that takes longer to stop is killed. Below the unit's `TimeoutStopSec`.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Makes the OOM killer choose the master before the agent, the resolver, the supervisors and Guaranteed pods.
const OOM_SCORE_INCREMENT: i32 = 100;

pub enum MasterEvent {
    Started,
    /// The master has exited, and will be started again.
    Failed(anyhow::Error),
}

/// The child's command line. It runs the agent's binary, even if an upgrade has replaced the file.
pub fn command(config: &Path, level_at_most: Option<u32>) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("raftsman").arg(COMMAND).arg("--config").arg(config);
    command.args(level_at_most.map(|level| format!("--level-at-most={level}")));

    command
}

/// Keeps the master running. Returns once `stop` has ended it, or once it has exited cleanly to have the host restarted.
///
/// Poll this on the main thread: the child is killed when the thread that started it ends.
///
/// # Errors
/// The first master rejects the configuration. A later one is restarted, so that editing the file stops no running node.
pub async fn supervise(
    command: impl Fn() -> Command,
    stop: &CancellationToken,
    on_event: impl Fn(MasterEvent),
) -> Result<(), Failure> {
    let mut is_first_start = true;
    let mut delay = MIN_RESTART_DELAY;

    while !stop.is_cancelled() {
        let started_at = Instant::now();
        let result = run_once(command(), stop, &on_event).await;

        let exit = match &result {
            Ok(()) => MasterExit::Clean,
            Err(Failure::InvalidConfig(_)) if is_first_start => MasterExit::InvalidConfigAtStart,
            Err(Failure::InvalidConfig(_)) => MasterExit::InvalidConfigLater,
            Err(Failure::Other(_)) => MasterExit::Failed,
        };
        let error = match result {
            Err(Failure::InvalidConfig(error) | Failure::Other(error)) if !exit.stops_agent() => error,
            last => return last,
        };
        is_first_start = false;

        if started_at.elapsed() > MAX_RESTART_DELAY {
            delay = MIN_RESTART_DELAY;
        }

        tracing::error!(
            error = error_chain(error.as_ref()),
            ?delay,
            "the master failed; restarting it while the node runs on"
        );
        on_event(MasterEvent::Failed(error));

        stop.run_until_cancelled(tokio::time::sleep(delay)).await;
        delay = (delay * 2).min(MAX_RESTART_DELAY);
    }

    Ok(())
}

async fn run_once(command: Command, stop: &CancellationToken, on_event: &impl Fn(MasterEvent)) -> Result<(), Failure> {
    let (socket, child_socket) = socket_pair().context("create the master's socket")?;
    let mut lines = BufReader::new(socket).lines();
    let mut child = spawn(command, child_socket).context("start the master's process")?;
    let mut reported_error = None;

    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Ok(Some(line)) = lines.next_line() => {
                if line == STARTED_LINE {
                    on_event(MasterEvent::Started);
                } else {
                    reported_error = Some(line);
                }
            }
            status = child.wait() => {
                let status = status.context("wait for the master's process")?;
                let error = anyhow::Error::msg(reported_error.unwrap_or_else(|| status.to_string()));

                return match status.code() {
                    Some(0) => Ok(()),
                    Some(code) if code == i32::from(EXIT_INVALID_CONFIG) => Err(Failure::InvalidConfig(error)),
                    _ => Err(Failure::Other(error)),
                };
            }
        }
    }

    drop(lines);
    if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        tracing::warn!(timeout = ?STOP_TIMEOUT, "the master did not stop; killing it");
    }

    Ok(())
}

fn socket_pair() -> io::Result<(tokio::net::UnixStream, UnixStream)> {
    let (socket, child_socket) = UnixStream::pair()?;
    socket.set_nonblocking(true)?;

    Ok((tokio::net::UnixStream::from_std(socket)?, child_socket))
}

/// Consumes the command, which holds a copy of the child's socket.
fn spawn(mut command: Command, socket: UnixStream) -> io::Result<Child> {
    command.stdin(OwnedFd::from(socket)).kill_on_drop(true).spawn()
}

/// The child's end of the socket.
pub struct AgentLink(UnixStream);

impl AgentLink {
    /// Ties this process to its parent. Call it on the main thread.
    pub fn attach() -> io::Result<Self> {
        prctl::set_pdeathsig(Signal::SIGKILL)?;
        prctl::set_name(c"raftsman")?;

        Ok(Self(io::stdin().as_fd().try_clone_to_owned()?.into()))
    }

    /// A token that is cancelled when the agent closes the socket. Signals no longer stop this process: Ctrl-C reaches
    /// both roles, and the node must stop first.
    pub fn stop_token(&self) -> io::Result<CancellationToken> {
        for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
            // Tokio never removes a handler.
            drop(signal(kind)?);
        }

        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let mut socket = self.0.try_clone()?;

        std::thread::Builder::new().name("agent-link".to_owned()).spawn(move || {
            let _ = io::copy(&mut socket, &mut io::sink());
            drop(guard);
        })?;

        Ok(stop)
    }

    pub fn report_started(&self) {
        self.send(STARTED_LINE);
    }

    pub fn report_failed(&self, error: &anyhow::Error) {
        self.send(&error_chain(error.as_ref()).replace('\n', " "));
    }

    fn send(&self, line: &str) {
        // Fails only if the agent is already stopping this process.
        let _ = writeln!(&self.0, "{line}");
    }
}

/// Raises this process's OOM score above the one that it inherited from the agent.
pub fn raise_oom_score() -> io::Result<()> {
    let path = "/proc/self/oom_score_adj";
    let inherited: i32 = std::fs::read_to_string(path)?.trim().parse().map_err(io::Error::other)?;

    std::fs::write(path, (inherited + OOM_SCORE_INCREMENT).min(1000).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);

        command
    }

    #[tokio::test]
    async fn a_failed_master_is_restarted_until_it_starts() {
        let scripts = ["echo damaged >&0; exit 1", "kill -9 $$", "exit 78", "echo started >&0; cat"];
        let failures = RefCell::new(Vec::<String>::new());
        let stop = CancellationToken::new();

        let on_event = |event| match event {
            MasterEvent::Started => stop.cancel(),
            MasterEvent::Failed(error) => failures.borrow_mut().push(error.to_string()),
        };
        supervise(|| shell(scripts[failures.borrow().len()]), &stop, on_event).await.unwrap();

        assert!(stop.is_cancelled());
        assert_eq!(failures.borrow().len(), 3);
        assert!(failures.borrow()[1].contains("SIGKILL"));
    }

    #[tokio::test]
    async fn a_wrong_configuration_at_the_start_is_final() {
        let stop = CancellationToken::new();
        let result = supervise(|| shell("exit 78"), &stop, |_| stop.cancel()).await;

        assert!(matches!(result, Err(Failure::InvalidConfig(_))));
    }

    #[tokio::test]
    async fn a_clean_exit_is_not_restarted() {
        let events = RefCell::new(0);
        supervise(|| shell("exit 0"), &CancellationToken::new(), |_| *events.borrow_mut() += 1).await.unwrap();

        assert_eq!(events.into_inner(), 0);
    }
}
