//! The machine's `ip_forward` setting, which its local clusters share.

use anyhow::Context;
use nix::fcntl::{Flock, FlockArg};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Reference count for `ip_forward`: if raftsman enabled it, the last cluster disables it.
///
/// Network namespaces share the directory of users, but each has its own setting, and so its own count.
#[derive(Debug, Clone)]
pub(super) struct IpForwarding {
    setting: PathBuf,
    /// One file per cluster, which names its network namespace. There are files only if raftsman enabled the setting.
    users: PathBuf,
}

impl IpForwarding {
    pub(super) fn new(users: PathBuf) -> Self {
        Self { setting: PathBuf::from("/proc/sys/net/ipv4/ip_forward"), users }
    }

    pub(super) fn acquire(&self, name: &str) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        let context = || format!("turn on {}", self.setting.display());
        let namespace = current_namespace()?;

        let is_enabled = std::fs::read_to_string(&self.setting).with_context(context)?.trim() != "0";
        if is_enabled && !self.has_users(&namespace) {
            return Ok(());
        }

        // Record the user first: a record without the setting is harmless.
        std::fs::create_dir_all(&self.users).with_context(context)?;
        std::fs::write(self.users.join(name), namespace).with_context(context)?;
        std::fs::write(&self.setting, "1").with_context(context)
    }

    pub(super) fn release(&self, name: &str) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        let context = || format!("turn off {}", self.setting.display());
        let namespace = current_namespace()?;

        let had_users = self.has_users(&namespace);
        match std::fs::remove_file(self.users.join(name)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            result => result.with_context(context)?,
        }
        // Fails while other clusters are recorded.
        let _ = std::fs::remove_dir(&self.users);

        if had_users && !self.has_users(&namespace) {
            std::fs::write(&self.setting, "0").with_context(context)?;
        }
        Ok(())
    }

    /// A file that is empty or unreadable counts in every namespace, as its cluster may need the setting.
    fn has_users(&self, namespace: &str) -> bool {
        let files = std::fs::read_dir(&self.users).into_iter().flatten().flatten();
        let mut records = files.map(|file| std::fs::read_to_string(file.path()).unwrap_or_default());
        records.any(|record| record.is_empty() || record == namespace)
    }

    /// Serializes commands, across all clusters.
    fn lock(&self) -> anyhow::Result<Flock<File>> {
        let dir = self.users.parent().unwrap_or(Path::new("/"));
        let context = || format!("lock {}", dir.display());
        let file = File::open(dir).with_context(context)?;
        Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno).with_context(context)
    }
}

fn current_namespace() -> anyhow::Result<String> {
    let file = std::fs::metadata("/proc/thread-self/ns/net").context("identify the network namespace")?;
    Ok(file.ino().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setup(dir: &Path, before: &str) -> IpForwarding {
        let forwarding = IpForwarding { setting: dir.join("ip_forward"), users: dir.join("users") };
        std::fs::write(&forwarding.setting, before).unwrap();
        forwarding
    }

    #[test]
    fn last_cluster_restores_setting() {
        let dir = tempfile::tempdir().unwrap();
        let forwarding = setup(dir.path(), "0\n");
        let current = || std::fs::read_to_string(&forwarding.setting).unwrap();

        for name in ["a", "b", "a"] {
            forwarding.acquire(name).unwrap();
            assert_eq!(current(), "1");
        }

        forwarding.release("a").unwrap();
        forwarding.release("a").unwrap();
        assert_eq!(current(), "1", "b is up");

        forwarding.release("b").unwrap();
        assert_eq!(current(), "0");
        assert!(!forwarding.users.exists());
    }

    #[test]
    fn record_without_a_namespace_counts() {
        let dir = tempfile::tempdir().unwrap();
        let forwarding = setup(dir.path(), "1");
        std::fs::create_dir(&forwarding.users).unwrap();
        File::create(forwarding.users.join("old")).unwrap();

        forwarding.acquire("new").unwrap();
        for (name, expected) in [("new", "1"), ("old", "0")] {
            forwarding.release(name).unwrap();
            assert_eq!(std::fs::read_to_string(&forwarding.setting).unwrap(), expected);
        }
    }

    #[test]
    fn previously_enabled_setting_stays_enabled() {
        let dir = tempfile::tempdir().unwrap();
        let forwarding = setup(dir.path(), "1\n");
        forwarding.acquire("a").unwrap();
        forwarding.release("a").unwrap();
        assert_eq!(std::fs::read_to_string(&forwarding.setting).unwrap(), "1\n");
    }
}
