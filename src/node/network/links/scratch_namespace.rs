//! A temporary network namespace, like a pod's, for probing the kernel and the firewall.

use crate::interface::{KernelError, NetworkError};
use nix::sched::{CloneFlags, unshare};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Dropping this destroys the namespace and everything in it.
pub struct ScratchNamespace {
    path: PathBuf,
    jobs: mpsc::Sender<Job>,
}

impl ScratchNamespace {
    /// Creates a namespace and a thread that stays in it.
    pub async fn new() -> Result<Self, NetworkError> {
        let failed = |error: KernelError| NetworkError::kernel("create a network namespace", error);
        let (jobs, job_receiver) = mpsc::channel::<Job>();
        let (path_sender, path) = oneshot::channel();

        let body = move || {
            let thread = format!("/proc/{}/task/{}/ns/net", std::process::id(), nix::unistd::gettid());
            let result = unshare(CloneFlags::CLONE_NEWNET).map(|()| thread.into());
            // The caller may have been cancelled.
            if path_sender.send(result).is_ok() {
                job_receiver.into_iter().for_each(|job| job());
            }
        };
        std::thread::Builder::new().name("guest".to_owned()).spawn(body).map_err(|error| failed(error.into()))?;

        let path = path.await.map_err(|_| failed(KernelError::ThreadEnded))?;
        Ok(Self { path: path.map_err(|errno| failed(KernelError::Errno(errno)))?, jobs })
    }

    /// The namespace's path, for setns(2).
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Runs a job in the namespace. The job may block.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        // The receiver may have been dropped.
        self.jobs.send(Box::new(move || drop(sender.send(job())))).ok()?;
        receiver.await.ok()
    }
}
