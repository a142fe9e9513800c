//! Reports the state of `raftsman serve` to systemd (sd_notify(3)).

use raftsman_config::Role;
use raftsman_util::error::error_chain;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// systemd drops messages that are longer than 4096 bytes.
const MAX_STATUS_CHARS: usize = 900;

/// Does nothing unless a service manager asked for notifications.
#[derive(Clone, Default)]
pub struct Notifier(Option<SocketAddr>);

impl Notifier {
    /// Takes `NOTIFY_SOCKET` out of the environment, so that plugins and other children do not inherit it. Call it
    /// before any thread starts.
    pub fn from_environment() -> io::Result<Self> {
        // A preloaded library may have started a thread. The variable then stays, and systemd ignores the children.
        let socket = raftsman_sys::take_env_var(SOCKET_VARIABLE).unwrap_or_else(|_| std::env::var_os(SOCKET_VARIABLE));
        match socket.filter(|socket| !socket.is_empty()) {
            Some(socket) => Self::new(&socket),
            None => Ok(Self(None)),
        }
    }

    fn new(socket: &OsStr) -> io::Result<Self> {
        let address = match socket.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(socket)?,
        };
        Ok(Self(Some(address)))
    }

    pub fn stopping(&self) {
        self.send("STOPPING=1\n", "Stopping");
    }

    /// Extends the unit's stop timeout to `timeout` from now.
    pub fn stopping_pods(&self, timeout: Duration) {
        let extend = format!("EXTEND_TIMEOUT_USEC={}\n", timeout.as_micros());
        self.send(&extend, "Stopping pods for the machine's shutdown");
    }

    pub fn failed(&self, error: &anyhow::Error) {
        self.send("", &format!("Failed: {}", error_chain(error.as_ref())));
    }

    fn send(&self, fields: &str, status: &str) {
        let Some(address) = &self.0 else { return };
        // A newline would start another field.
        let status: String = status.replace(char::is_control, " ").chars().take(MAX_STATUS_CHARS).collect();
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_write_timeout(Some(SEND_TIMEOUT))?;
            socket.send_to_addr(format!("{fields}STATUS={status}").as_bytes(), address)
        });
        if let Err(error) = sent {
            tracing::warn!(%error, status, "failed to notify systemd");
        }
    }
}

/// Reports readiness once every role has started. A master that has failed beside a running node does not delay it.
pub struct RoleStatus {
    systemd: Notifier,
    roles: Vec<Role>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    starting: Vec<Role>,
    master_error: Option<String>,
}

impl RoleStatus {
    pub fn new(roles: &[Role], systemd: Notifier) -> Self {
        let status = Self { systemd, roles: roles.to_vec(), progress: Mutex::default() };
        status.update(|progress| progress.starting = roles.to_vec());

        status
    }

    pub fn started(&self, role: Role) {
        self.update(|progress| {
            progress.starting.retain(|other| *other != role);
            if role == Role::Master {
                progress.master_error = None;
            }
        });
    }

    pub fn master_failed(&self, error: &anyhow::Error) {
        self.update(|progress| {
            progress.starting.retain(|role| *role != Role::Master);
            progress.master_error = Some(error_chain(error.as_ref()));
        });
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut progress);

        match (progress.starting.as_slice(), &progress.master_error) {
            ([], None) => self.systemd.send("READY=1\n", &format!("Running as {}", describe(&self.roles))),
            ([], Some(error)) => {
                self.systemd.send("READY=1\n", &format!("Running as node; the master failed: {error}"))
            }
            (starting, _) => self.systemd.send("", &format!("Starting as {}", describe(starting))),
        }
    }
}

fn describe(roles: &[Role]) -> &'static str {
    match (roles.contains(&Role::Master), roles.contains(&Role::Node)) {
        (true, true) => "master and node",
        (true, false) => "master",
        (false, _) => "node",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_stays_one_field_of_a_message_that_systemd_accepts() {
        let name = format!("raftsman-notify-test-{}", std::process::id());
        let systemd = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        let notifier = Notifier::new(OsStr::new(&format!("@{name}"))).unwrap();
        notifier.failed(&anyhow::anyhow!("unknown field `x\nREADY=1`{}", "\u{1F600}".repeat(5000)));
        let mut buffer = [0; 8192];
        let length = systemd.recv(&mut buffer).unwrap();
        let message = std::str::from_utf8(&buffer[..length]).unwrap();
        assert!(message.starts_with("STATUS=Failed: unknown field `x READY=1`"), "{message}");
        assert!(length < 4096, "{length}");
    }
}
