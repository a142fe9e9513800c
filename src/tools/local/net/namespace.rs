//! Network namespaces, pinned where `ip netns` finds them.
//!
//! `ip netns add` makes `/run/netns` a shared mount by bind-mounting it over itself, which hides earlier mounts there.
//! This module therefore does the same first, unless it has been done.

use anyhow::{Context, bail};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use raftsman_cli::machine::NAMESPACE_DIR;
use raftsman_sys::is_mount_point;
use std::fs::File;
use std::path::{Path, PathBuf};

const NONE: Option<&str> = None;

/// A directory of pinned namespaces.
#[derive(Debug, Clone)]
pub struct Namespaces {
    dir: PathBuf,
}

impl Default for Namespaces {
    fn default() -> Self {
        Self { dir: PathBuf::from(NAMESPACE_DIR) }
    }
}

/// Moves the calling thread into the namespace at `path`.
pub fn enter(path: &Path) -> anyhow::Result<()> {
    let file = File::open(path).with_context(|| format!("network namespace {}", path.display()))?;
    setns(file, CloneFlags::CLONE_NEWNET).with_context(|| format!("enter network namespace {}", path.display()))
}

impl Namespaces {
    /// The path at which a namespace is pinned.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Whether the namespace is pinned.
    pub fn exists(&self, name: &str) -> bool {
        is_mount_point(&self.path(name))
    }

    /// Creates and pins a namespace; returns false if it already exists.
    pub fn ensure(&self, name: &str) -> anyhow::Result<bool> {
        if self.exists(name) {
            return Ok(false);
        }

        self.prepare()?;
        let path = self.path(name);
        File::create(&path).with_context(|| format!("{}", path.display()))?;

        let target = path.clone();
        // Use a short-lived thread, because `unshare` moves it out of the current namespace.
        let created = std::thread::spawn(move || -> nix::Result<()> {
            unshare(CloneFlags::CLONE_NEWNET)?;
            let own = format!("/proc/self/task/{}/ns/net", nix::unistd::gettid());
            mount(Some(own.as_str()), &target, NONE, MsFlags::MS_BIND, NONE)
        })
        .join();

        match created {
            Ok(Ok(())) => Ok(true),
            Ok(Err(error)) => {
                let _ = std::fs::remove_file(&path);
                Err(error).with_context(|| format!("create network namespace {name}"))
            }
            Err(_) => bail!("create network namespace {name}: the thread panicked"),
        }
    }

    /// Unpins a namespace; returns whether it existed.
    pub fn remove(&self, name: &str) -> anyhow::Result<bool> {
        let path = self.path(name);
        let mut existed = false;
        // It may be bind-mounted more than once.
        while is_mount_point(&path) {
            umount2(&path, MntFlags::MNT_DETACH).with_context(|| format!("unmount {}", path.display()))?;
            existed = true;
        }

        match std::fs::remove_file(&path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(existed),
            Err(error) => Err(error).with_context(|| format!("remove {}", path.display())),
        }
    }

    /// Undoes the directory's bind mount once the last namespace is gone, if raftsman created that mount.
    pub fn clean_up(&self) -> anyhow::Result<()> {
        let marker = self.marker();
        let empty = std::fs::read_dir(&self.dir).is_ok_and(|mut entries| entries.next().is_none());
        if empty && marker.exists() && is_mount_point(&self.dir) {
            umount2(&self.dir, MntFlags::MNT_DETACH).with_context(|| format!("unmount {}", self.dir.display()))?;
        }
        if empty && marker.exists() {
            std::fs::remove_file(&marker).with_context(|| format!("remove {}", marker.display()))?;
        }
        Ok(())
    }

    fn marker(&self) -> PathBuf {
        self.dir.with_file_name("raftsman.netns")
    }

    fn prepare(&self) -> anyhow::Result<()> {
        let context = || format!("prepare {} for namespaces", self.dir.display());
        std::fs::create_dir_all(&self.dir).with_context(context)?;
        if !is_mount_point(&self.dir) {
            mount(Some(&self.dir), &self.dir, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE).with_context(context)?;
            File::create(self.marker()).with_context(context)?;
        }
        mount(NONE, &self.dir, NONE, MsFlags::MS_SHARED | MsFlags::MS_REC, NONE).with_context(context)
    }
}
