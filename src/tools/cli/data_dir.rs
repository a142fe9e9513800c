//! Checks that a host's data directory is its own, for `raftsman serve` and `raftsman status`.

use anyhow::{Context, anyhow};
use nix::poll::{PollFd, PollFlags, poll};
use raftsman_api::lineage::data_dir::{
    Observed, Owner, RECORD_FILE, Record, Refusal, STAMP_FILE, Start, StoreDir, has_changed, may_open_store, plan_start,
};
use raftsman_config::{HostConfig, Role};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Mounts are noticed at once. This bounds the time to notice a deletion, a rename or a changed symlink.
const RECHECK_INTERVAL_MS: u16 = 5000;

#[derive(Clone)]
pub struct DataDir {
    owner: Owner,
    role: Role,
    path: PathBuf,
    record_file: PathBuf,
}

impl DataDir {
    /// The directory as the process that runs `role` uses it.
    pub fn of(config: &HostConfig, role: Role) -> Self {
        Self {
            role,
            owner: Owner { cluster_id: config.cluster_id.clone(), host: config.name.clone() },
            path: config.data_dir.clone(),
            record_file: config.pki.dir.join(RECORD_FILE),
        }
    }

    /// Checks the directory, creates it if necessary, and marks it as this host's.
    ///
    /// # Errors
    /// The directory is not the host's, or cannot be read or created.
    pub fn claim(&self) -> anyhow::Result<()> {
        let record: Option<Record> = read(&self.record_file)?;
        let observed = self.observe()?;
        let start = self.plan(record.as_ref(), &observed).map_err(|refusal| self.explain(&refusal))?;

        let dir = self.path.display();
        raftsman_sys::ensure_private_dir(&self.path).map_err(|error| anyhow!("dataDir {dir}: {error}"))?;
        if start.was_emptied {
            tracing::warn!(%dir, "dataDir was emptied; a master waits to rejoin, and pods wait for their local volumes");
        }

        // A full disk, or keys that an unprivileged master can only read, must not keep the host down.
        if let Err(error) = self.save(&start, record.as_ref(), &observed) {
            tracing::warn!(%dir, %error, "failed to record dataDir in pki.dir; a missing disk may go unnoticed");
        }
        Ok(())
    }

    fn plan(&self, record: Option<&Record>, observed: &Observed) -> Result<Start, Refusal> {
        let start = plan_start(&self.owner, record, observed, rand::random())?;
        if self.role == Role::Master {
            may_open_store(&start.record, observed.store)?;
        }
        Ok(start)
    }

    fn save(&self, start: &Start, previous: Option<&Record>, observed: &Observed) -> io::Result<()> {
        if observed.stamp.is_none() {
            // A new stamp beside the previous record would look like a replaced directory.
            if previous.is_some() {
                fs::remove_file(&self.record_file)?;
            }
            write(&self.path.join(STAMP_FILE), &start.record.stamp)?;
        }

        if previous == Some(&start.record) { Ok(()) } else { write(&self.record_file, &start.record) }
    }

    /// Exits the process when the directory is emptied, replaced or covered. A clean shutdown would write into the
    /// directory that is there now.
    ///
    /// # Errors
    /// The directory or the mount table cannot be read.
    pub fn exit_on_change(self) -> anyhow::Result<()> {
        let mounts = fs::File::open("/proc/self/mountinfo").context("open /proc/self/mountinfo")?;
        let at_start = self.observe()?;

        let watch = move || {
            while !self.observe().is_ok_and(|now| has_changed(&at_start, &now)) {
                // An interrupted wait only checks early.
                let _ = poll(&mut [PollFd::new(mounts.as_fd(), PollFlags::POLLPRI)], RECHECK_INTERVAL_MS);
            }

            eprintln!(
                "error: dataDir {} was emptied, replaced or covered by a mount while in use",
                self.path.display()
            );
            std::process::exit(1);
        };
        std::thread::Builder::new().name("data-dir".to_owned()).spawn::<_, ()>(watch).context("watch dataDir")?;
        Ok(())
    }

    fn observe(&self) -> anyhow::Result<Observed> {
        let existing = self.path.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
        let mount_point = existing.ancestors().find(|dir| raftsman_sys::is_mount_point(dir)).unwrap_or(Path::new("/"));

        let store_dir = self.path.join("store");
        let store = if self.role == Role::Node {
            // The agent must not wait for a hung store. This value leaves the record as it is.
            StoreDir::Empty
        } else if raftsman_sys::is_mount_point(&store_dir) {
            StoreDir::MountPoint
        } else if store_dir.join("log").exists() {
            StoreDir::Populated
        } else {
            StoreDir::Empty
        };

        Ok(Observed { stamp: read(&self.path.join(STAMP_FILE))?, mount_point: mount_point.to_owned(), store })
    }

    fn explain(&self, refusal: &Refusal) -> anyhow::Error {
        let files = match refusal {
            Refusal::OtherOwner(_) => {
                format!("{} {}", self.path.join(STAMP_FILE).display(), self.record_file.display())
            }
            _ => self.record_file.display().to_string(),
        };

        anyhow!(
            "host {} does not start on dataDir {}: {refusal}. To accept the directory as it is, run `rm -f {files}`",
            self.owner.host,
            self.path.display(),
        )
    }
}

/// Warns on standard error if the host with this configuration refuses its data directory. Silent where there is no
/// such host, or the user may not read its files.
pub fn warn(config_file: &Path) {
    let Ok(config) = HostConfig::read(config_file) else { return };
    let role = if config.has_role(Role::Master) { Role::Master } else { Role::Node };
    let dir = DataDir::of(&config, role);
    let Ok(record) = read::<Record>(&dir.record_file) else { return };
    let Ok(observed) = dir.observe() else { return };

    if let Err(refusal) = dir.plan(record.as_ref(), &observed) {
        eprintln!("Warning: {}", dir.explain(&refusal));
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    match fs::read(path) {
        Ok(json) => serde_json::from_slice(&json).with_context(|| format!("{} is damaged; remove it", path.display())),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    atomic_file::write(path, &serde_json::to_vec(value)?, PRIVATE_MODE, Durability::Durable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_directory_is_refused_until_it_is_accepted() {
        let root = tempfile::tempdir().unwrap();
        let outdated = root.path().join("outdated");
        let dir = DataDir {
            role: Role::Master,
            owner: Owner { cluster_id: "c".into(), host: "m1".into() },
            path: root.path().join("data"),
            record_file: root.path().join(RECORD_FILE),
        };
        dir.claim().unwrap();
        dir.claim().unwrap();

        fs::rename(&dir.path, &outdated).unwrap();
        dir.claim().unwrap();

        fs::remove_dir_all(&dir.path).unwrap();
        fs::rename(&outdated, &dir.path).unwrap();
        let error = dir.claim().unwrap_err().to_string();

        let (_, files) = error.trim_end_matches('`').split_once("`rm -f ").unwrap();
        files.split(' ').for_each(|file| fs::remove_file(file).unwrap());
        dir.claim().unwrap();
    }
}
