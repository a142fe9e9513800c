//! Emulates systemd with `Restart=always` for masters: each runs the installed binary and is restarted whenever it
//! exits.

use super::release::Release;
use crate::cluster::Cluster;
use anyhow::{Context, Result};
use std::fs::OpenOptions;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tempfile::TempDir;

/// Matches the systemd unit.
const RESTART_DELAY: Duration = Duration::from_millis(200);

/// One master's service.
pub struct Service {
    spec: LaunchSpec,
    stop: Arc<AtomicBool>,
    restart_thread: Option<JoinHandle<()>>,
    /// Holds the installed binary and its environment file.
    _installation: TempDir,
}

/// How to launch the service's process.
#[derive(Clone)]
struct LaunchSpec {
    namespace: PathBuf,
    binary: PathBuf,
    config: PathBuf,
    dir: PathBuf,
}

impl LaunchSpec {
    /// `SYSTEMD_EXEC_PID` tells the process that it is the service's main process. `BINARY.env` plays the unit's
    /// EnvironmentFile.
    fn command(&self) -> Command {
        let mut command = Command::new("nsenter");
        let script = r#". "$0.env"; SYSTEMD_EXEC_PID=$$ exec "$0" serve --config "$1""#;
        command.arg(format!("--net={}", self.namespace.display())).args(["sh", "-ac", script]);
        command.arg(&self.binary).arg(&self.config).stdin(Stdio::null());
        command
    }

    fn install(&self, release: &Release) -> std::io::Result<()> {
        let staged = self.binary.with_extension("new");
        std::os::unix::fs::symlink(release.binary(), &staged)?;
        std::fs::write(self.binary.with_extension("env"), release.environment())?;
        std::fs::rename(staged, &self.binary)
    }

    fn command_with_log(&self) -> std::io::Result<Command> {
        let log = OpenOptions::new().create(true).append(true).open(self.dir.join("log"))?;
        let mut command = self.command();
        command.stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }
}

impl Service {
    /// Starts the host's process and keeps it running. The host's previous process must have exited.
    pub fn start(c: &Cluster, host: &str, release: &Release) -> Result<Self> {
        let installation = tempfile::tempdir()?;
        let binary = installation.path().join("raftsman");
        let dir = c.dir().join(host);
        let namespace = PathBuf::from(format!("/run/netns/{}-{host}", c.name));
        let spec = LaunchSpec { namespace, binary, config: dir.join("config.yaml"), dir };
        spec.install(release)?;

        let stop = Arc::<AtomicBool>::default();
        let thread_spec = spec.clone();
        let stopped = Arc::clone(&stop);
        let restart_thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let child = thread_spec.command_with_log().and_then(|mut command| command.spawn());
                if let Ok(mut child) = child {
                    let _ = std::fs::write(thread_spec.dir.join("pid"), format!("{}\n", child.id()));
                    let _ = child.wait();
                }
                std::thread::sleep(RESTART_DELAY);
            }
        });

        Ok(Self { spec, stop, restart_thread: Some(restart_thread), _installation: installation })
    }

    /// Replaces the installed binary atomically, as install.sh does. The running process is not affected.
    pub fn install(&self, release: &Release) -> Result<()> {
        Ok(self.spec.install(release)?)
    }

    /// Like `systemctl stop`. Fails if there is no pid file.
    pub fn stop(&mut self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let Some(restart_thread) = self.restart_thread.take() else { return Ok(()) };
        while !restart_thread.is_finished() {
            let pid = std::fs::read_to_string(self.spec.dir.join("pid")).context("pid file")?;
            // The process may have exited already.
            Command::new("kill").arg(pid.trim()).stderr(Stdio::null()).status()?;
            std::thread::sleep(RESTART_DELAY);
        }
        Ok(())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Anything left over is killed with the cluster.
        let _ = self.stop();
    }
}
