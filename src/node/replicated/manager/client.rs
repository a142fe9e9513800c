//! Starts, calls and stops the volume process.

use crate::config::NodeConfig;
use crate::process::{COMMAND, OWN_PROGRAM};
use crate::protocol::{self, Request};
use raftsman_sys::PidFd;
use serde::de::DeserializeOwned;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tokio::net::UnixStream;

/// An emulated machine takes several seconds to load the binary.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("the volume process does not respond: {0}")]
    Unavailable(#[from] io::Error),
    #[error("{0}")]
    Failed(String),
}

#[derive(Clone)]
pub(super) struct Client {
    pub config: NodeConfig,
}

impl Client {
    /// Waits for as long as the request takes.
    pub async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, CallError> {
        let mut stream = self.send(request).await?;
        protocol::receive::<Result<T, String>>(&mut stream).await?.map_err(CallError::Failed)
    }

    /// Returns the connection on which the response arrives.
    pub async fn send(&self, request: &Request) -> Result<UnixStream, CallError> {
        let stream = raftsman_sys::connect_path(&self.config.socket())?;
        stream.set_nonblocking(true)?;
        let mut stream = UnixStream::from_std(stream)?;

        protocol::send(&mut stream, request).await?;
        Ok(stream)
    }

    /// Returns once a process of this binary and configuration listens. Blocks.
    pub fn ensure_running(&self) -> io::Result<()> {
        if let Some(pid) = self.find()? {
            let file = |path: &str| fs::metadata(path).map(|file| (file.dev(), file.ino()));
            let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
            let config = serde_json::to_string(&self.config)?;

            if file(&format!("/proc/{pid}/exe"))? == file(OWN_PROGRAM)?
                && arguments.split('\0').any(|argument| argument == config)
            {
                return Ok(());
            }

            tracing::info!(pid, "replacing the volume process, because the binary or the configuration has changed");
            self.stop()?;
        }

        self.start()
    }

    /// The process needs no chance to clean up. Its successor waits for the lock that it holds. Blocks.
    pub fn stop(&self) -> io::Result<()> {
        let Some(pid) = self.find()? else { return Ok(()) };
        if let Some(process) = raftsman_sys::start_time(pid).map(|start| PidFd::open(pid, start)).transpose()?.flatten()
        {
            process.kill(nix::libc::SIGKILL);
        }

        Ok(())
    }

    fn find(&self) -> io::Result<Option<i32>> {
        let stream = match raftsman_sys::connect_path(&self.config.socket()) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
                return Ok(None);
            }
            stream => stream?,
        };

        Ok(Some(nix::sys::socket::getsockopt(&stream, nix::sys::socket::sockopt::PeerCredentials)?.pid()))
    }

    fn start(&self) -> io::Result<()> {
        let config = &self.config;
        for directory in [config.copies_dir(), config.mounts_dir(), config.process_dir(), config.lease_dir.clone()] {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }

        let log = File::options().create(true).append(true).open(self.log())?;

        // In its own process group, so that Ctrl-C on the agent's terminal does not reach it.
        let mut child = Command::new(OWN_PROGRAM)
            .arg0("raftsman")
            .args([COMMAND, &serde_json::to_string(config)?])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0)
            .spawn()?;

        let deadline = Instant::now() + START_TIMEOUT;
        while !self.find().is_ok_and(|pid| pid == i32::try_from(child.id()).ok()) {
            if Instant::now() > deadline {
                child.kill()?;
            }
            if let Some(status) = child.try_wait()? {
                let log = fs::read_to_string(self.log()).unwrap_or_default();
                return Err(io::Error::other(format!("{status}: {}", log.lines().last().unwrap_or_default())));
            }
            std::thread::sleep(START_CHECK_INTERVAL);
        }

        // Reaped by this process while it lives, and by init afterwards.
        std::thread::spawn(move || child.wait());
        Ok(())
    }

    pub fn log(&self) -> PathBuf {
        self.config.process_dir().join("log")
    }
}
