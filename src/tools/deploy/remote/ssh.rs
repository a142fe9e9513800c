//! [`Remote`] through the user's own `ssh`, so that their ssh_config, agent and known_hosts apply.
//!
//! One control master per host carries all sessions. The master and the lock each run a command that ends with its
//! standard input, so neither outlives this process.

use super::{Remote, RemoteError, Script, paths, quote};
use crate::inventory::HostAccess;
use raftsman_config::SshConfig;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::time::timeout;

/// None of these concerns host key checking.
const OPTIONS: [&str; 10] = [
    "BatchMode=yes",
    "ConnectTimeout=10",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=6",
    "ControlPersist=no",
    "RemoteCommand=none",
    "RequestTTY=no",
    "ForwardAgent=no",
    "ForwardX11=no",
    "ClearAllForwardings=yes",
];
const SESSION_START_TIMEOUT: Duration = Duration::from_secs(60);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(600);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A host must not be able to exhaust this machine's memory.
const MAX_OUTPUT_BYTES: u64 = 4 << 20;
/// Starts the line with which a long-running session reports that it is established.
const READY_MARKER: &str = "raftsman-session ";
/// ssh's exit code for its own errors.
const SSH_FAILURE: i32 = 255;

pub struct Ssh {
    arguments: Vec<OsString>,
    destination: String,
    /// Holds the control socket.
    socket_dir: TempDir,
    needs_sudo: bool,
    /// The address of sshd, as the host sees it.
    server: Option<SocketAddr>,
    /// The control master, then the lock.
    sessions: Mutex<Vec<Child>>,
}

impl Ssh {
    /// Connects, and checks that commands can run as root. Relative paths in the settings start at `base`.
    pub async fn connect(defaults: &SshConfig, host: &HostAccess, base: &Path) -> Result<Self, RemoteError> {
        let mut ssh = Self {
            arguments: arguments(defaults, host, base),
            destination: host.ssh.host.clone().unwrap_or_else(|| host.address.to_string()),
            socket_dir: tempfile::Builder::new().prefix("raftsman-ssh").tempdir().map_err(RemoteError::NoClient)?,
            needs_sudo: false,
            server: None,
            sessions: Mutex::default(),
        };

        let script = format!("echo; echo {READY_MARKER}$(id -u) $SSH_CONNECTION; exec cat >/dev/null");
        let mut master = ssh.command(&["-o", "ControlMaster=yes"]);
        master.arg(format!("sh -c {}", quote(&script)));
        let greeting = ssh.start_session(master).await?;

        let words: Vec<&str> = greeting.split_whitespace().collect();
        ssh.needs_sudo = words.first() != Some(&"0");
        if let [_, _, _, address, port] = words[..] {
            ssh.server = address.parse().ok().zip(port.parse().ok()).map(|(ip, port)| SocketAddr::new(ip, port));
        }

        match ssh.run(&Script::default()).await {
            Err(RemoteError::Failed(output)) if ssh.needs_sudo => Err(RemoteError::Sudo(output)),
            result => result.map(|_| ssh),
        }
    }

    fn socket(&self) -> PathBuf {
        self.socket_dir.path().join("control")
    }

    /// ssh keeps the first value of an option, so `flags` override the rest.
    fn command(&self, flags: &[&str]) -> Command {
        let mut command = Command::new("ssh");
        command.args(flags).args(["-o", "ControlMaster=no", "-S"]).arg(self.socket());
        command.args(OPTIONS.iter().flat_map(|option| ["-o", option]));
        command.args(&self.arguments).arg("--").arg(&self.destination);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    fn root_shell(&self, shell_arguments: &str) -> Command {
        let mut command = self.command(&[]);
        command.arg(format!("{}sh {shell_arguments}", if self.needs_sudo { "sudo -n " } else { "" }));
        command
    }

    /// Starts a session that lasts until [`Remote::close`], and returns what follows its [`READY_MARKER`].
    async fn start_session(&self, mut command: Command) -> Result<String, RemoteError> {
        let mut child = command.spawn().map_err(RemoteError::NoClient)?;
        let (Some(stdout), Some(mut stderr)) = (child.stdout.take(), child.stderr.take()) else {
            return Err(RemoteError::NoClient(std::io::Error::other("its output is not captured")));
        };

        let mut lines = BufReader::new(stdout.take(MAX_OUTPUT_BYTES)).split(b'\n');
        let greeting = async {
            while let Ok(Some(line)) = lines.next_segment().await {
                if let Some(rest) = String::from_utf8_lossy(&line).strip_prefix(READY_MARKER) {
                    return Some(rest.to_owned());
                }
            }
            None
        };

        match timeout(SESSION_START_TIMEOUT, greeting).await {
            Ok(Some(greeting)) => {
                // ssh would block once the pipe is full.
                tokio::spawn(async move { tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await });
                self.sessions.lock().await.push(child);
                Ok(greeting)
            }
            Ok(None) => {
                let mut output = Vec::new();
                // A ProxyCommand may keep the pipe open.
                let _ = timeout(CLOSE_TIMEOUT, stderr.take(MAX_OUTPUT_BYTES).read_to_end(&mut output)).await;
                Err(self.unreachable(one_line(&output)))
            }
            Err(_) => Err(self.unreachable(format!("no response within {} s", SESSION_START_TIMEOUT.as_secs()))),
        }
    }

    fn unreachable(&self, output: String) -> RemoteError {
        let arguments: String = self.arguments.iter().map(|word| format!("{} ", word.to_string_lossy())).collect();
        RemoteError::Unreachable { command: format!("ssh {arguments}{}", self.destination), output }
    }

    fn stdout(&self, output: &Output) -> Result<String, RemoteError> {
        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            Some(SSH_FAILURE) => Err(self.unreachable(one_line(&output.stderr))),
            _ if output.stderr.is_empty() => Err(RemoteError::Failed(format!("a command failed ({})", output.status))),
            _ => Err(RemoteError::Failed(one_line(&output.stderr))),
        }
    }

    /// Whether sshd forwards TCP connections. Tries its own port, the only one that is known to be open.
    async fn allows_forwarding(&self) -> Option<bool> {
        let mut child = self.command(&["-W", &self.server?.to_string()]).spawn().ok()?;
        let mut banner = [0; 4];
        timeout(CLOSE_TIMEOUT, child.stdout.as_mut()?.read_exact(&mut banner)).await.ok()?.ok()?;
        Some(&banner == b"SSH-")
    }

    async fn tunnel(&self, target: SocketAddr) -> Option<SocketAddr> {
        self.allows_forwarding().await.filter(|allowed| *allowed)?;
        let local = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok()?.local_addr().ok()?;
        let mut command = Command::new("ssh");
        // This only instructs the control master. The user's ssh_config would add its own forwardings.
        command.args(["-F", "/dev/null", "-O", "forward", "-L", &format!("{local}:{target}"), "-S"]).arg(self.socket());
        let output = command.arg("--").arg(&self.destination).stdin(Stdio::null()).output().await.ok()?;
        output.status.success().then_some(local)
    }
}

#[async_trait::async_trait]
impl Remote for Ssh {
    async fn run(&self, script: &Script) -> Result<String, RemoteError> {
        let mut child = self.root_shell("-s").spawn().map_err(RemoteError::NoClient)?;
        let stdin = child.stdin.take();
        let text = script.text();
        let write = async move {
            if let Some(mut stdin) = stdin {
                // If the shell has exited, its status tells why.
                let _ = stdin.write_all(text.as_bytes()).await;
            }
        };

        let finished = timeout(SCRIPT_TIMEOUT, async { tokio::join!(write, wait_with_limited_output(child)).1 }).await;
        let timed_out = |_| RemoteError::Failed(format!("a command hung for {} s", SCRIPT_TIMEOUT.as_secs()));
        let stdout = self.stdout(&finished.map_err(timed_out)??)?;

        let output = Script::own_output(&stdout).map(str::to_owned);
        output.ok_or_else(|| RemoteError::Failed(format!("the login does not run commands: {}", stdout.trim())))
    }

    async fn stage(&self, file: &Path) -> Result<(), RemoteError> {
        let source =
            std::fs::File::open(file).map_err(|error| RemoteError::Failed(format!("{}: {error}", file.display())))?;
        let staged = paths::STAGED_BINARY;
        let script = format!("set -e; umask 022; mkdir -p $(dirname {staged}); cat >{staged}; chmod 755 {staged}");
        let mut command = self.root_shell(&format!("-c {}", quote(&script)));
        let child = command.stdin(source).spawn().map_err(RemoteError::NoClient)?;
        self.stdout(&wait_with_limited_output(child).await?).map(drop)
    }

    async fn lock(&self) -> Result<(), RemoteError> {
        let lock = paths::LOCK;
        let staged = paths::STAGED_BINARY;
        // The short wait covers a run that has just been killed.
        let script = format!(
            "umask 077; exec 9>{lock}; echo; if flock -w 2 9; then echo {READY_MARKER}held; cat >/dev/null; rm -f {staged}; \
             else echo {READY_MARKER}busy; fi"
        );
        let state = self.start_session(self.root_shell(&format!("-c {}", quote(&script)))).await?;
        if state == "held" { Ok(()) } else { Err(RemoteError::Locked) }
    }

    /// Prefers a tunnel, because `target` may be on a private network.
    async fn forward(&self, target: SocketAddr) -> SocketAddr {
        self.tunnel(target).await.unwrap_or(target)
    }

    async fn close(&self) {
        let mut sessions = self.sessions.lock().await;
        while let Some(mut session) = sessions.pop() {
            // `wait` closes standard input. The control master would wait for open tunnels, so it is only dropped.
            if !sessions.is_empty() {
                let _ = timeout(CLOSE_TIMEOUT, session.wait()).await;
            }
        }
    }
}

fn arguments(defaults: &SshConfig, host: &HostAccess, base: &Path) -> Vec<OsString> {
    let path = |path: &PathBuf| match (path.strip_prefix("~"), std::env::var_os("HOME")) {
        (Ok(rest), Some(home)) => Path::new(&home).join(rest).into_os_string(),
        _ => base.join(path).into_os_string(),
    };
    let flags: [(&str, Option<OsString>); 4] = [
        ("-F", defaults.config_file.as_ref().map(path)),
        ("-i", host.ssh.identity_file.as_ref().or(defaults.identity_file.as_ref()).map(path)),
        ("-l", host.ssh.user.as_ref().or(defaults.user.as_ref()).map(OsString::from)),
        ("-p", host.ssh.port.or(defaults.port).map(|port| port.to_string().into())),
    ];
    flags.into_iter().filter_map(|(flag, value)| Some([flag.into(), value?])).flatten().collect()
}

async fn wait_with_limited_output(mut child: Child) -> Result<Output, RemoteError> {
    let (stdout, stderr) = tokio::try_join!(read_limited(child.stdout.take()), read_limited(child.stderr.take()))?;
    Ok(Output { status: child.wait().await.map_err(RemoteError::NoClient)?, stdout, stderr })
}

async fn read_limited(pipe: Option<impl AsyncRead + Unpin>) -> Result<Vec<u8>, RemoteError> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(MAX_OUTPUT_BYTES + 1).read_to_end(&mut bytes).await.map_err(RemoteError::NoClient)?;
    }
    if bytes.len() as u64 > MAX_OUTPUT_BYTES {
        return Err(RemoteError::Failed(format!("a command printed more than {} MiB", MAX_OUTPUT_BYTES >> 20)));
    }
    Ok(bytes)
}

fn one_line(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn endless_output_is_an_error() {
        let child = Command::new("yes").stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn();
        let error = wait_with_limited_output(child.unwrap()).await.unwrap_err();
        assert_eq!(error.to_string(), "a command printed more than 4 MiB");
    }

    #[test]
    fn host_overrides_defaults_and_paths_start_at_the_cluster_file() {
        let defaults = serde_yaml::from_str("{ user: admin, port: 22, identityFile: key, configFile: /c }").unwrap();
        let host = serde_yaml::from_str("{ address: 192.0.2.1, ssh: { port: 2222 } }").unwrap();
        let expected = ["-F", "/c", "-i", "/prod/key", "-l", "admin", "-p", "2222"];
        assert_eq!(arguments(&defaults, &host, Path::new("/prod")), expected.map(OsString::from));
    }
}
