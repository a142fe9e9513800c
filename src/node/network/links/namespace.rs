//! Runs work inside a network namespace, on a short-lived thread that enters it.

use crate::interface::{KernelError, NetworkError};
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Whether the process is in a user namespace other than the kernel's first, as in an unprivileged container.
pub fn in_user_namespace() -> bool {
    // A kernel without user namespaces has no such file.
    let uid_map = std::fs::read_to_string("/proc/self/uid_map");

    uid_map.is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]))
}

/// A network namespace: the process's own, or one pinned to a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Namespace(Option<PathBuf>);

impl Namespace {
    /// `None` means the process's own namespace.
    pub fn new(path: Option<PathBuf>) -> Self {
        Self(path)
    }

    pub fn at(path: &Path) -> Self {
        Self(Some(path.to_owned()))
    }

    pub fn is_own(&self) -> bool {
        self.0.is_none()
    }

    /// Whether `path` refers to this namespace.
    pub async fn is_at(&self, path: &Path) -> Result<bool, NetworkError> {
        let path = path.to_owned();
        self.run_brief(move || {
            let identity = |path: &Path| {
                let file_id = std::fs::metadata(path).map(|m| (m.dev(), m.ino()));
                file_id
                    .map_err(|error| NetworkError::kernel(format!("stat network namespace {}", path.display()), error))
            };

            Ok(identity(&path)? == identity(Path::new("/proc/thread-self/ns/net"))?)
        })
        .await
    }

    /// Like [`Self::run`], for work that is cheaper than starting a thread. Needs none for the process's own namespace.
    pub async fn run_brief<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, NetworkError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        if self.is_own() { work() } else { self.run(work).await }
    }

    /// Runs `work` in the namespace. Sockets that it opens stay there; they may be registered with the caller's runtime.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, NetworkError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        let path = self.0.clone();
        let runtime = tokio::runtime::Handle::current();
        let (sender, receiver) = tokio::sync::oneshot::channel();

        let body = move || {
            let _entered = runtime.enter();
            // The receiver may have been dropped.
            let _ = sender.send(enter(path.as_deref()).and_then(|()| work()));
        };
        std::thread::Builder::new()
            .name("netns".to_owned())
            .spawn(body)
            .map_err(|error| NetworkError::kernel("start a thread for a network namespace", error))?;

        receiver
            .await
            .map_err(|_| NetworkError::kernel(format!("work in network namespace {self}"), KernelError::ThreadEnded))?
    }
}

impl std::fmt::Display for Namespace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Some(path) => write!(f, "{}", path.display()),
            None => write!(f, "of this process"),
        }
    }
}

fn enter(path: Option<&Path>) -> Result<(), NetworkError> {
    let Some(path) = path else { return Ok(()) };
    let failed =
        |error: KernelError| NetworkError::kernel(format!("enter network namespace {}", path.display()), error);

    let file = File::open(path).map_err(|error| failed(error.into()))?;
    setns(file, CloneFlags::CLONE_NEWNET).map_err(|errno| failed(KernelError::Errno(errno)))
}
