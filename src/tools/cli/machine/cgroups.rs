//! A host's cgroups in all hierarchies: v2, v1, or both.
//!
//! Processes join the cgroup2 tree if there is one (including `unified` on a hybrid machine), so that `cgroup.kill`
//! kills the host and everything it started. The runtime puts containers below the same path in the v1 controllers.

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A path below the root of every hierarchy.
#[derive(Debug, Clone)]
pub struct Cgroups {
    roots: Vec<PathBuf>,
    path: String,
}

impl Cgroups {
    /// `path` is relative to the root of each hierarchy, without a leading slash.
    pub fn at(path: &str) -> anyhow::Result<Self> {
        let table = std::fs::read("/proc/self/mounts").context("/proc/self/mounts")?;
        // The paths of other mounts need not be UTF-8.
        let table = String::from_utf8_lossy(&table);

        let mut roots: Vec<(bool, PathBuf)> = Vec::new();
        for line in table.lines() {
            let mut fields = line.split(' ').skip(1);
            let (Some(mount_point), Some(kind)) = (fields.next(), fields.next()) else {
                continue;
            };
            if matches!(kind, "cgroup" | "cgroup2") && !roots.iter().any(|(_, known)| known == Path::new(mount_point)) {
                roots.push((kind == "cgroup2", PathBuf::from(mount_point)));
            }
        }

        if roots.is_empty() {
            bail!("no cgroup hierarchy is mounted; mount one at /sys/fs/cgroup");
        }

        // cgroup2 first: that is where processes join. A new v1 cpuset would accept none.
        roots.sort_by_key(|(is_v2, root)| (!is_v2, root.ends_with("cpuset")));
        Ok(Self::in_hierarchies(roots.into_iter().map(|(_, root)| root).collect(), path))
    }

    /// `path` below each of `roots`. Processes join the first of them.
    pub fn in_hierarchies(roots: Vec<PathBuf>, path: &str) -> Self {
        Self { roots, path: path.to_owned() }
    }

    /// Creates the leaf cgroup `name`, and returns the files that a process writes its pid to in order to join it.
    pub fn create_leaf(&self, name: &str) -> anyhow::Result<Vec<PathBuf>> {
        let Some(root) = self.roots.first() else {
            return Ok(Vec::new());
        };
        delegate_container_root(root)
            .with_context(|| format!("enable controllers in the container's cgroup {}", root.display()))?;

        let leaf = root.join(&self.path).join(name);
        std::fs::create_dir_all(&leaf).with_context(|| format!("create cgroup {}", leaf.display()))?;
        Ok(vec![leaf.join("cgroup.procs")])
    }

    /// The names of this cgroup's children in any hierarchy.
    pub fn children(&self) -> BTreeSet<String> {
        let entries = self.roots.iter().flat_map(|root| std::fs::read_dir(root.join(&self.path))).flatten().flatten();
        entries.filter(|entry| entry.path().is_dir()).filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    /// All processes in this cgroup and its descendants.
    pub fn pids(&self) -> BTreeSet<i32> {
        let mut pids = BTreeSet::new();
        for dir in self.directories() {
            let list = std::fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
            pids.extend(list.lines().filter_map(|line| line.trim().parse::<i32>().ok()));
        }
        pids
    }

    /// Kills all processes in this cgroup and its descendants, and waits until they are gone.
    pub fn kill(&self) -> anyhow::Result<()> {
        let start = Instant::now();
        loop {
            for root in &self.roots {
                let kill_file = root.join(&self.path).join("cgroup.kill");
                if kill_file.exists() {
                    // On failure, the signals below do the job.
                    let _ = std::fs::write(&kill_file, "1");
                }
            }

            // A frozen process dies only once thawed. Thawing an unfrozen cgroup is harmless.
            for dir in self.directories() {
                for (file, value) in [("cgroup.freeze", "0"), ("freezer.state", "THAWED")] {
                    if dir.join(file).exists() {
                        let _ = std::fs::write(dir.join(file), value);
                    }
                }
            }

            let remaining: Vec<i32> = self.pids().into_iter().filter(|pid| *pid > 1).collect();
            if remaining.is_empty() {
                return Ok(());
            }
            for pid in &remaining {
                // The process may have exited already.
                let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
            }

            if start.elapsed() > KILL_TIMEOUT {
                bail!("cgroup {}: processes {remaining:?} did not exit after SIGKILL", self.path);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Removes the cgroups, innermost first, and returns the errors.
    pub fn remove(&self) -> Vec<anyhow::Error> {
        let mut directories = self.directories();
        directories.sort_by_key(|dir| std::cmp::Reverse(dir.components().count()));

        directories.iter().filter_map(|dir| remove_group(dir).err()).collect()
    }

    /// Removes the parents of this path that have become empty.
    pub fn remove_empty_parents(&self) {
        for root in &self.roots {
            let mut parent = Path::new(&self.path).parent();
            while let Some(path) = parent.filter(|path| !path.as_os_str().is_empty()) {
                // Still in use by another cluster.
                if std::fs::remove_dir(root.join(path)).is_err() {
                    break;
                }
                parent = path.parent();
            }
        }
    }

    /// This path and all below, in every hierarchy.
    fn directories(&self) -> Vec<PathBuf> {
        let mut visited = Vec::new();
        let mut pending: Vec<PathBuf> = self.roots.iter().map(|root| root.join(&self.path)).collect();
        while let Some(dir) = pending.pop() {
            let Ok(entries) = std::fs::read_dir(&dir) else {
                continue;
            };
            let children = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            pending.extend(children.map(|entry| entry.path()));
            visited.push(dir);
        }

        visited
    }
}

/// In a container with cgroup v2, moves the processes of the root cgroup to its child `init` and enables the controllers
/// that pods need. Only the machine's real root may have both processes and children with controllers.
fn delegate_container_root(root: &Path) -> std::io::Result<()> {
    let lists_memory =
        |file: &str| std::fs::read_to_string(root.join(file)).is_ok_and(|names| names.contains("memory"));
    let is_nested_v2 = root.join("cgroup.type").exists();
    if !is_nested_v2 || !lists_memory("cgroup.controllers") || lists_memory("cgroup.subtree_control") {
        return Ok(());
    }

    let leaf = root.join("init");
    std::fs::create_dir_all(&leaf)?;

    let deadline = Instant::now() + EVACUATION_TIMEOUT;
    loop {
        for pid in std::fs::read_to_string(root.join("cgroup.procs"))?.lines() {
            // The process may have exited. If it remains, the next write fails.
            let _ = std::fs::write(leaf.join("cgroup.procs"), pid);
        }

        // One write: `cpu` or `pids` alone would succeed despite a new process, and make the subtree threaded.
        match std::fs::write(root.join("cgroup.subtree_control"), "+cpu +memory +pids") {
            Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy && Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(20));
            }
            result => return result,
        }
    }
}

/// Removes a cgroup, with retries: it stays busy briefly after its last process exits.
fn remove_group(dir: &Path) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        match std::fs::remove_dir(dir) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(_) if start.elapsed() < Duration::from_secs(3) => std::thread::sleep(Duration::from_millis(20)),
            Err(error) => return Err(error).with_context(|| format!("remove cgroup {}", dir.display())),
        }
    }
}
