//! The [`Keeper`] as the agent's tasks share it: every change reaches the supervisors' page, and what a restarted agent needs
//! reaches the disk.

use super::{Keeper, VouchLedger};
use parking_lot::Mutex;
use raftsman_api::config::HostConfig;
use raftsman_api::fencing::WitnessSet;
use raftsman_runtime::boottime;
use raftsman_runtime::border::Pods;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The epoch that the node is in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standing {
    /// [`raftsman_runtime::border::Promise::epoch`].
    pub epoch: u32,
    /// The term of the leader that began it; 0 if none did in this life of the agent.
    pub term: u64,
    /// An administrator began it with `raftsman thaw`.
    pub thawed: bool,
}

/// What outlives the agent. Like the promise it is void after a reboot, so it needs no fsync.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    boot_id: String,
    witnesses: Option<WitnessSet>,
    thawed_epoch: Option<u32>,
    granted: Option<Duration>,
}

/// The node's promise.
pub struct PromiseState {
    keeper: Mutex<Keeper>,
    ledger: Arc<Mutex<VouchLedger>>,
    pods: Arc<dyn Pods>,
    standing: watch::Sender<Standing>,
    path: PathBuf,
    saved: Mutex<Record>,
}

impl PromiseState {
    /// Continues where an earlier agent of this boot left off.
    pub fn open(config: &HostConfig, pods: Arc<dyn Pods>, ledger: Arc<Mutex<VouchLedger>>) -> Self {
        let path = config.data_dir.join("node/fencing.json");
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned();
        let found = std::fs::read(&path).ok().and_then(|json| serde_json::from_slice::<Record>(&json).ok());
        let found = found.filter(|record| !boot_id.is_empty() && record.boot_id == boot_id);
        let saved = found.unwrap_or(Record { boot_id, ..Record::default() });
        let deadline = Duration::from_secs(config.timing.fencing_deadline_seconds.into());
        let keeper = Keeper::new(pods.promise(), deadline).resuming(saved.witnesses.clone(), saved.thawed_epoch);
        let keeper = keeper.with_grant(saved.granted);
        let standing =
            watch::Sender::new(Standing { epoch: keeper.promise().epoch, term: 0, thawed: keeper.is_thawed() });
        Self { keeper: Mutex::new(keeper), ledger, pods, standing, path, saved: Mutex::new(saved) }
    }

    /// Changes when an epoch begins.
    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Whether a leader has responded lately.
    pub(super) fn has_leader(&self) -> bool {
        self.ledger.lock().has_leader(boottime())
    }

    /// Runs `step` with the current time, and publishes what it changed.
    pub(super) fn update<T>(&self, step: impl FnOnce(&mut Keeper, Duration) -> T) -> T {
        self.update_in_term(0, step)
    }

    fn update_in_term<T>(&self, term: u64, step: impl FnOnce(&mut Keeper, Duration) -> T) -> T {
        let mut keeper = self.keeper.lock();
        let before = keeper.promise();
        let result = step(&mut keeper, boottime());
        let promise = keeper.promise();
        if promise != before {
            self.pods.set_promise(promise);
        }
        if promise.epoch != before.epoch {
            self.standing.send_replace(Standing { epoch: promise.epoch, term, thawed: keeper.is_thawed() });
        }
        result
    }

    /// The leader of `term` acknowledged a renewal.
    pub(super) fn renewed(&self, sent: Duration, valid: Duration, term: u64) {
        self.ledger.lock().leader_responded(sent);
        self.update_in_term(term, |keeper, now| keeper.renewed(sent, valid, now));
    }

    /// Writes what has changed for the next agent, and returns the id of the witness set that it would use.
    pub(super) async fn save(&self) -> std::io::Result<u64> {
        let (witnesses, thawed_epoch) = self
            .update(|keeper, _| (keeper.witnesses().cloned(), keeper.is_thawed().then_some(keeper.promise().epoch)));
        let id = witnesses.as_ref().map_or(0, |set| set.id);
        let saved = self.saved.lock().clone();
        let granted = Some(self.keeper.lock().granted());
        let record = Record { boot_id: saved.boot_id.clone(), witnesses, thawed_epoch, granted };
        if record != saved {
            replace_file(&self.path, serde_json::to_vec(&record)?).await?;
            *self.saved.lock() = record;
        }
        Ok(id)
    }
}

/// Replaces a file so that readers see the old content or the new.
pub(super) async fn replace_file(path: &Path, content: Vec<u8>) -> std::io::Result<()> {
    let temporary = path.with_extension("new");
    tokio::fs::write(&temporary, content).await?;
    tokio::fs::rename(&temporary, path).await
}
