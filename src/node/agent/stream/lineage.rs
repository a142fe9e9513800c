//! Remembers which history of the cluster this node follows. Unlike the cache, it survives a power loss.

use parking_lot::Mutex;
use raftsman_api::lineage::history::{Conflict, LINEAGE_FILE, Lineage, may_follow};
use raftsman_proto::v1::FollowedLineage;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use std::io;
use std::path::{Path, PathBuf};

pub struct LineageFile {
    path: PathBuf,
    followed: Mutex<Option<Lineage>>,
    /// Differs from `followed` after a failed write, which the next stream repeats.
    saved: Mutex<Option<Lineage>>,
}

impl LineageFile {
    pub fn load(node_dir: &Path) -> Self {
        let path = node_dir.join(LINEAGE_FILE);

        let followed = match read(&path) {
            Ok(lineage) => Some(lineage),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "failed to read the lineage; adopting the next master's");
                None
            }
        };

        Self { path, saved: Mutex::new(followed.clone()), followed: Mutex::new(followed) }
    }

    /// What the node presents to masters.
    pub fn followed(&self) -> Option<FollowedLineage> {
        let Lineage { origin, epoch } = self.followed.lock().clone()?;
        Some(FollowedLineage { origin, epoch })
    }

    /// Checks a master's history, and stores it if it is new.
    pub(super) async fn follow(&self, origin: &str, epoch: u64) -> Result<(), Conflict> {
        may_follow(self.followed.lock().as_ref(), origin, epoch)?;

        let lineage = Lineage { origin: origin.to_owned(), epoch };
        *self.followed.lock() = Some(lineage.clone());
        if self.saved.lock().as_ref() == Some(&lineage) {
            return Ok(());
        }

        let path = self.path.clone();
        let written = tokio::task::spawn_blocking(move || write(&path, &lineage).map(|()| lineage)).await;
        match written.map_err(io::Error::other).and_then(|written| written) {
            Ok(lineage) => *self.saved.lock() = Some(lineage),
            Err(error) => tracing::error!(path = %self.path.display(), %error, "failed to store the lineage"),
        }
        Ok(())
    }
}

fn read(path: &Path) -> io::Result<Lineage> {
    Ok(serde_json::from_slice(&std::fs::read(path)?)?)
}

fn write(path: &Path, lineage: &Lineage) -> io::Result<()> {
    atomic_file::write(path, &serde_json::to_vec(lineage)?, PRIVATE_MODE, Durability::Durable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_restarted_node_rejects_other_histories() {
        let dir = tempfile::tempdir().unwrap();

        for (origin, epoch, expected) in [
            ("first", 0, Ok(())),
            ("second", 0, Err(Conflict::OtherOrigin)),
            ("first", 7, Ok(())),
            ("first", 0, Err(Conflict::Superseded)),
        ] {
            assert_eq!(LineageFile::load(dir.path()).follow(origin, epoch).await, expected);
        }
    }
}
