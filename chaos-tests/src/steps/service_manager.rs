//! Emulates systemd with `Restart=always` for masters: each runs the installed binary and is restarted whenever it
//! exits.

use crate::cluster::Cluster;
use anyhow::{Context, Result, ensure};
use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Matches the systemd unit.
const RESTART_DELAY: Duration = Duration::from_millis(200);

/// One master's service.
pub struct Service {
    spec: LaunchSpec,
    stop: Arc<AtomicBool>,
    restart_thread: Option<JoinHandle<()>>,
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
        let script = r#"[ ! -e "$0.env" ] || . "$0.env"; SYSTEMD_EXEC_PID=$$ exec "$0" serve --config "$1""#;
        command.arg(format!("--net={}", self.namespace.display())).args(["sh", "-ac", script]);
        command.arg(&self.binary).arg(&self.config).stdin(Stdio::null());
        command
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
    pub fn start(c: &Cluster, host: &str, binary: &Path) -> Self {
        let dir = c.dir().join(host);
        let namespace = PathBuf::from(format!("/run/netns/{}-{host}", c.name));
        let spec = LaunchSpec { namespace, binary: binary.to_owned(), config: dir.join("config.yaml"), dir };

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

        Self { spec, stop, restart_thread: Some(restart_thread) }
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

    /// Runs the stopped service once with extra environment variables. Fails unless it exits within a minute.
    pub fn run_once(&self, env: &[(&str, &str)]) -> Result<Output> {
        ensure!(self.restart_thread.is_none(), "the service is still running");
        let mut command = Command::new("timeout");
        let inner = self.spec.command();
        command.args(["--kill-after=1", "60"]).arg(inner.get_program()).args(inner.get_args());
        let output = command.envs(env.iter().copied()).stdin(Stdio::null()).output()?;
        ensure!(output.status.code() != Some(124), "the process did not exit in time");
        Ok(output)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Anything left over is killed with the cluster.
        let _ = self.stop();
    }
}
