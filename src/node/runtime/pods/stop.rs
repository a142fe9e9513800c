//! Stops a container: sends its stop signal, then SIGKILL.

use crate::interface::RuntimeError;
use crate::pods::client::{self, RequestError};
use crate::pods::events::wait_until;
use crate::pods::full_disk;
use crate::pods::local::Inner;
use crate::pods::status::{self, StoredContainer};
use crate::supervisor::protocol::{ContainerState, Request, STATE_FILE};
use crate::supervisor::record;
use nix::sys::signal::Signal;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long to wait for exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay between attempts to reach a supervisor.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The real-time signals as containerd numbers them, whichever C library this binary uses.
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;

/// Parses an image's `StopSignal` (`SIGQUIT`, `QUIT`, `SIGRTMIN+3` or `3`). Defaults to SIGTERM.
fn stop_signal(text: &str) -> i32 {
    if let Ok(number) = text.parse::<i32>()
        && (1..=SIGRTMAX).contains(&number)
    {
        return number;
    }

    let name = text.to_uppercase();
    let signal = match name.strip_prefix("SIG").unwrap_or(&name) {
        "CLD" => Some(libc::SIGCHLD),
        "IOT" => Some(libc::SIGABRT),
        "POLL" => Some(libc::SIGIO),
        name if name.starts_with("RT") => real_time_signal(name),
        name => format!("SIG{name}").parse::<Signal>().ok().map(|signal| signal as i32),
    };

    signal.unwrap_or(libc::SIGTERM)
}

/// Parses `RTMIN`, `RTMIN+n`, `RTMAX-n` or `RTMAX`.
fn real_time_signal(name: &str) -> Option<i32> {
    let offset_after = |prefix: &str| name.strip_prefix(prefix)?.parse::<u8>().ok().map(i32::from);
    let signal = match name {
        "RTMIN" => SIGRTMIN,
        "RTMAX" => SIGRTMAX,
        _ if name.starts_with("RTMIN") => SIGRTMIN + offset_after("RTMIN+")?,
        _ => SIGRTMAX - offset_after("RTMAX-")?,
    };

    (SIGRTMIN..=SIGRTMAX).contains(&signal).then_some(signal)
}

/// Whether the exit of the container in `directory` is recorded. An unreadable record is no evidence of an exit.
fn has_exited(directory: &Path) -> bool {
    let state = record::read::<ContainerState>(&directory.join(STATE_FILE));
    // A removed container counts as exited.
    state.is_ok_and(|state| state.is_none_or(|state| state.exit.is_some()))
}

/// Stops all running containers of this name. Returns once their exit is recorded.
pub(crate) async fn stop(inner: &Arc<Inner>, uid: &str, name: &str, grace: Duration) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    let running: Vec<StoredContainer> = status::containers(&paths)?
        .into_iter()
        .filter(|container| container.record.spec.name == name && container.is_running())
        .collect();

    for container in running {
        let id = &container.record.id;
        let graceful = stop_signal(&container.record.stop_signal);
        for (signal, timeout) in [(graceful, grace), (libc::SIGKILL, KILL_TIMEOUT)] {
            if timeout.is_zero() {
                continue;
            }

            let deadline = Instant::now() + timeout;
            // Retry, because the supervisor may be restarting.
            while let Err(error) = client::call(&paths.directory, &Request::Signal { id: id.clone(), signal }).await {
                if full_disk::signal(&container, signal)
                    || !matches!(error, RequestError::Unreachable(_))
                    || Instant::now() >= deadline
                    || wait_until(inner, RETRY_DELAY, || has_exited(&container.directory)).await
                {
                    break;
                }
            }

            let left = deadline.saturating_duration_since(Instant::now());
            if wait_until(inner, left, || has_exited(&container.directory)).await {
                break;
            }
        }

        if !has_exited(&container.directory) {
            return Err(RuntimeError::Transient(format!("container \"{name}\" of pod {uid} did not exit")));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn unreadable_state_is_not_an_exit() {
        let directory = tempfile::tempdir().unwrap();
        assert!(has_exited(directory.path()), "the container was removed");
        std::fs::create_dir(directory.path().join(STATE_FILE)).unwrap();
        assert!(!has_exited(directory.path()));
    }

    #[test]
    fn stop_signals_have_names_or_numbers() {
        for (text, signal) in [
            ("", libc::SIGTERM),
            ("SIGQUIT", libc::SIGQUIT),
            ("quit", libc::SIGQUIT),
            ("9", 9),
            ("SIGRTMIN+3", 37),
            ("rtmin", 34),
            ("SIGRTMAX-2", 62),
            ("SIGRTMAX", 64),
            ("SIGIOT", libc::SIGABRT),
            ("SIGRTMIN+31", libc::SIGTERM),
            ("SIGRTMIN-1", libc::SIGTERM),
            ("nonsense", libc::SIGTERM),
        ] {
            assert_eq!(stop_signal(text), signal, "{text}");
        }
    }
}
