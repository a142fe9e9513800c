//! The peers file: records outside the data directory that the cluster was bootstrapped, and its current members.
//!
//! A host's configuration lists the masters of its first start and is never rewritten. A member with an empty disk must
//! not bootstrap from that list: the membership may have changed, and a second bootstrap would acknowledge writes in a
//! split brain. Each member therefore saves the latest membership next to its keys, where it outlives the data. A
//! member that finds the file contacts those peers and never bootstraps.

use crate::files::{Files, RealFiles};
use crate::member::{Core, RaftState};
use crate::raft::types::Member;
use crate::rt;
use raftsman_state::level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

const FILE: &str = "masters.json";
const TEMP_FILE: &str = "masters.json.new";

/// Applies after a failed write, and while the cluster level is below the oldest supported one.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The file `masters.json` in a directory of the host.
#[derive(Clone)]
pub struct PeersFile(Arc<dyn Files>);

impl std::fmt::Debug for PeersFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PeersFile({})", self.path())
    }
}

/// The content of the peers file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedPeers {
    pub(crate) cluster_id: String,
    /// The lineage of the members' data; see [`crate::lineage`].
    pub(crate) lineage: u64,
    /// Sorted by ID, then name.
    pub masters: Vec<SavedMaster>,
    /// The cluster has reached [`level::OLDEST_PEER`], so a starting master need not ask the others for their release.
    #[serde(default)]
    pub is_within_window: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMaster {
    pub id: u64,
    pub name: String,
    /// The address of its peer service.
    pub address: String,
    pub(crate) voter: bool,
}

impl SavedPeers {
    /// Returns `None` during bootstrap: until the cluster has had a leader, it may need to be bootstrapped again.
    fn from_raft_state(cluster: &str, lineage: u64, raft_state: &RaftState) -> Option<Self> {
        let at = (*raft_state.members.log_id())?;
        if at.index() == 0 && raft_state.leader.is_none() {
            return None;
        }

        let voters: Vec<u64> = raft_state.members.voter_ids().collect();
        let master = |(id, member): (&u64, &Member)| SavedMaster {
            id: *id,
            name: member.name.clone(),
            address: member.address.clone(),
            voter: voters.contains(id),
        };

        Some(Self {
            cluster_id: cluster.to_owned(),
            lineage,
            masters: raft_state.members.nodes().map(master).collect(),
            is_within_window: false,
        })
    }

    /// The members by id.
    pub(crate) fn members(&self) -> BTreeMap<u64, Member> {
        let member =
            |master: &SavedMaster| (master.id, Member { name: master.name.clone(), address: master.address.clone() });
        self.masters.iter().map(member).collect()
    }
}

impl PeersFile {
    /// Creates `directory` if it is absent.
    ///
    /// # Errors
    ///
    /// The path cannot be created or is not a directory.
    pub fn open(directory: &Path) -> io::Result<Self> {
        Ok(Self(Arc::new(RealFiles::open(directory)?)))
    }

    /// The file's path, for messages.
    pub(crate) fn path(&self) -> String {
        format!("{}/{FILE}", self.0.display_path())
    }

    /// Returns `None` if the file is absent or belongs to another cluster.
    ///
    /// # Errors
    ///
    /// The file is unreadable or damaged.
    pub fn read(&self, cluster: &str) -> io::Result<Option<SavedPeers>> {
        if !self.0.list()?.iter().any(|name| name == FILE) {
            return Ok(None);
        }

        let file = self.0.open(FILE)?;
        let mut bytes = vec![0; usize::try_from(file.size()?).map_err(io::Error::other)?];
        file.read_at(&mut bytes, 0)?;

        let saved: SavedPeers = serde_json::from_slice(&bytes).map_err(|error| {
            let text = format!(
                "{} is damaged: {error}. It lists the masters of this cluster: copy it from another master",
                self.path()
            );
            io::Error::new(io::ErrorKind::InvalidData, text)
        })?;

        Ok((saved.cluster_id == cluster).then_some(saved))
    }

    /// Replaces the file atomically and durably.
    pub(crate) fn write(&self, saved: &SavedPeers) -> io::Result<()> {
        let text = serde_json::to_vec_pretty(saved).map_err(io::Error::other)?;
        if self.0.list()?.iter().any(|name| name == TEMP_FILE) {
            self.0.remove(TEMP_FILE)?;
        }
        let file = self.0.create(TEMP_FILE)?;
        file.write_at(&text, 0)?;
        file.sync_data()?;
        self.0.rename(TEMP_FILE, FILE)?;
        self.0.sync_dir()
    }
}

/// Saves the membership whenever it changes, until the store is dropped.
pub(crate) async fn sync_peers_file(core: Weak<Core>, peers_file: PeersFile) {
    let Some(mut raft_state) = core.upgrade().map(|core| core.raft_state.subscribe()) else { return };
    let mut saved = None;
    let mut failing = false;

    loop {
        let current = {
            let Some(core) = core.upgrade() else { return };
            let is_within_window = level::cluster_level(&core.published.view()) >= level::OLDEST_PEER;
            let peers = SavedPeers::from_raft_state(
                &core.config.cluster_id,
                core.peer_handler.lineage(),
                &raft_state.borrow_and_update(),
            );
            peers.map(|peers| SavedPeers { is_within_window, ..peers })
        };

        let mut retry = current.as_ref().is_some_and(|current| !current.is_within_window);
        if let Some(current) = current.filter(|current| saved.as_ref() != Some(current)) {
            let inner = peers_file.clone();
            let writing = current.clone();
            match rt::blocking(move || inner.write(&writing)).await.and_then(|written| written) {
                Ok(()) => (saved, failing) = (Some(current), false),
                Err(error) => {
                    retry = true;
                    if !std::mem::replace(&mut failing, true) {
                        let file = peers_file.path();
                        tracing::warn!(%error, file, "failed to write the peers file; this master could not rejoin the cluster if it lost its disk");
                    }
                }
            }
        }

        let changed = raft_state.changed();
        let changed = if retry { rt::timeout(RETRY_DELAY, changed).await.unwrap_or(Ok(())) } else { changed.await };
        if changed.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{LogId, Membership};
    use std::collections::BTreeSet;

    fn raft_state(index: Option<u64>, leader: Option<u64>) -> RaftState {
        let member = |id: u64| (id, Member { name: format!("m{id}"), address: format!("10.0.0.{id}:6444") });
        let nodes: BTreeMap<u64, Member> = (1..=3).map(member).collect();
        let configs = vec![BTreeSet::from([1, 2])];
        let membership = openraft::Membership::new(configs, nodes).unwrap();
        let at = index.map(|index| LogId::new(1.into(), index));
        RaftState { term: 1, leader, members: Arc::new(Membership::new(at, membership)) }
    }

    #[test]
    fn peers_are_saved_only_once_the_cluster_had_a_leader() {
        assert_eq!(SavedPeers::from_raft_state("c", 7, &raft_state(None, None)), None);
        assert_eq!(SavedPeers::from_raft_state("c", 7, &raft_state(Some(0), None)), None);
        assert!(SavedPeers::from_raft_state("c", 7, &raft_state(Some(0), Some(2))).is_some());
        let saved = SavedPeers::from_raft_state("c", 7, &raft_state(Some(5), None)).unwrap();
        assert_eq!(saved.masters.iter().map(|master| master.voter).collect::<Vec<_>>(), [true, true, false]);
        assert_eq!(saved.members()[&3], Member { name: "m3".into(), address: "10.0.0.3:6444".into() });
    }

    #[test]
    fn reads_last_write_of_the_same_cluster_and_detects_corruption() {
        let directory = tempfile::tempdir().unwrap();
        let peers_file = PeersFile::open(directory.path()).unwrap();
        assert_eq!(peers_file.read("c").unwrap(), None);

        peers_file.write(&SavedPeers::from_raft_state("c", 7, &raft_state(Some(5), None)).unwrap()).unwrap();
        // A leftover temporary file is harmless.
        std::fs::write(directory.path().join(TEMP_FILE), "{").unwrap();
        let last = SavedPeers::from_raft_state("c", u64::MAX, &raft_state(Some(6), None)).unwrap();
        peers_file.write(&last).unwrap();
        assert_eq!(peers_file.read("c").unwrap(), Some(last));
        assert_eq!(peers_file.read("another").unwrap(), None);

        std::fs::write(directory.path().join(FILE), "{").unwrap();
        assert!(peers_file.read("c").unwrap_err().to_string().contains("is damaged"));
    }
}
