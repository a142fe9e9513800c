//! Claim checkpoints: one file per pod, written before the drivers are called.

use crate::DeviceError;
use crate::claim::Claim;
use parking_lot::Mutex;
use raftsman_util::atomic_file::{self, DEFAULT_MODE, Durability};
use raftsman_util::panic_guard::try_catch_blocking;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The boot ID changes on every reboot.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Serialize, Deserialize)]
struct Checkpoint {
    /// Boot ID. Claims prepared before the last reboot are prepared again.
    boot: String,
    claims: Vec<Claim>,
}

/// The claims of all pods, by pod UID. Callers must serialize changes for each pod.
pub(crate) struct CheckpointStore {
    dir: PathBuf,
    boot: String,
    by_pod: Mutex<BTreeMap<String, Vec<Claim>>>,
}

/// Empty if it cannot be read.
pub(crate) fn boot_id() -> String {
    fs::read_to_string(BOOT_ID_PATH).unwrap_or_default().trim().to_owned()
}

fn write_or_remove(path: &Path, json: Option<&[u8]>) -> io::Result<()> {
    let Some(json) = json else {
        return fs::remove_file(path)
            .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) });
    };
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    atomic_file::write_via(path, &path.with_extension("new"), json, DEFAULT_MODE, Durability::Durable)
}

impl CheckpointStore {
    /// Loads the checkpoints in `dir`. An unreadable file is logged and left in place. Blocks.
    pub fn load(dir: PathBuf) -> Self {
        let boot = boot_id();

        let mut by_pod = BTreeMap::new();
        for path in fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
            let Some(uid) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".json")) else { continue };
            match fs::read(&path).and_then(|json| Ok(serde_json::from_slice::<Checkpoint>(&json)?)) {
                Ok(mut checkpoint) => {
                    checkpoint
                        .claims
                        .iter_mut()
                        .filter(|_| checkpoint.boot != boot)
                        .for_each(|claim| claim.prepared = None);
                    by_pod.insert(uid.to_owned(), checkpoint.claims);
                }
                Err(error) => tracing::warn!(path = %path.display(), %error, "failed to read DRA checkpoint"),
            }
        }

        Self { dir, boot, by_pod: Mutex::new(by_pod) }
    }

    pub fn claims(&self, pod: &str) -> Vec<Claim> {
        self.by_pod.lock().get(pod).cloned().unwrap_or_default()
    }

    /// Returns the UIDs of the pods that have claims.
    pub fn pods(&self) -> Vec<String> {
        self.by_pod.lock().keys().cloned().collect()
    }

    pub fn find_in_other_pods(&self, pod: &str, predicate: impl Fn(&Claim) -> bool) -> Option<Claim> {
        self.by_pod
            .lock()
            .iter()
            .filter(|(other, _)| *other != pod)
            .flat_map(|(_, claims)| claims)
            .find(|claim| predicate(claim))
            .cloned()
    }

    /// Saves one of a pod's claims. It is durable when this returns.
    pub async fn save(&self, pod: &str, claim: &Claim) -> Result<(), DeviceError> {
        self.put(pod, self.claims_with(pod, claim)).await
    }

    /// Saves a claim that is about to be unprepared.
    pub async fn save_unprepared(&self, pod: &str, claim: &Claim) -> Result<(), DeviceError> {
        self.put_for_teardown(pod, self.claims_with(pod, claim)).await
    }

    fn claims_with(&self, pod: &str, claim: &Claim) -> Vec<Claim> {
        let mut claims = self.claims(pod);
        claims.retain(|other| other.uid != claim.uid);
        claims.push(claim.clone());
        claims
    }

    /// Removes a claim, and the pod's file with its last claim.
    pub async fn remove(&self, pod: &str, claim: &Claim) -> Result<(), DeviceError> {
        let mut claims = self.claims(pod);
        claims.retain(|other| other.uid != claim.uid);
        self.put_for_teardown(pod, claims).await
    }

    /// On a full disk, changes only the claims in memory, so that the pod can be deleted. The next agent would unprepare the
    /// claims in the file again.
    async fn put_for_teardown(&self, pod: &str, claims: Vec<Claim>) -> Result<(), DeviceError> {
        match self.put(pod, claims.clone()).await {
            Err(DeviceError::Io { source, .. })
                if !claims.is_empty() && matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
            {
                self.by_pod.lock().insert(pod.to_owned(), claims);
                Ok(())
            }
            written => written,
        }
    }

    async fn put(&self, pod: &str, claims: Vec<Claim>) -> Result<(), DeviceError> {
        if self.claims(pod) == claims {
            return Ok(());
        }

        let path = self.dir.join(format!("{pod}.json"));
        let checkpoint = Checkpoint { boot: self.boot.clone(), claims };
        let json = serde_json::to_vec(&checkpoint).map_err(|error| DeviceError::io(&path, error.into()))?;
        let json = (!checkpoint.claims.is_empty()).then_some(json);

        let to = path.clone();
        let written = try_catch_blocking(move || write_or_remove(&to, json.as_deref()))
            .await
            .map_err(|source| DeviceError::CheckpointPanicked { path: path.clone(), source })?;
        written.map_err(|error| DeviceError::io(&path, error))?;

        match checkpoint.claims.is_empty() {
            true => self.by_pod.lock().remove(pod),
            false => self.by_pod.lock().insert(pod.to_owned(), checkpoint.claims),
        };
        Ok(())
    }
}
