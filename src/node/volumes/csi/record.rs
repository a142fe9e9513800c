//! Records of published CSI volumes, written before the driver is called: a `vol_data.json` beside each volume of a
//! pod, as in the kubelet.

use super::fencing_state::FencingState;
use crate::VolumeError;
use raftsman_node_host::{DEFAULT_KUBELET_DIR, KubeletDir};
use raftsman_util::atomic_file::{self, DEFAULT_MODE, Durability};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const RECORD_FILE: &str = "vol_data.json";
const PLUGIN_DIR: &str = "kubernetes.io~csi";

/// One volume of one pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    pub driver_name: String,
    /// The driver's ID for the volume.
    pub volume_handle: String,
    /// The name of the PersistentVolume, or of the inline volume.
    #[serde(rename = "specVolID")]
    pub volume: String,
    /// `Persistent` or `Ephemeral`.
    pub volume_lifecycle_mode: String,
    /// The publish target, as the driver sees it.
    pub target_path: PathBuf,
    /// The staging path, if the driver stages volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staging_path: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing: Option<FencingState>,
}

/// All records of a node.
#[derive(Debug, Clone)]
pub(super) struct Records(KubeletDir);

impl Records {
    pub fn new(kubelet: KubeletDir) -> Self {
        Self(kubelet)
    }

    fn pods_dir(&self) -> PathBuf {
        self.0.remap(Path::new(DEFAULT_KUBELET_DIR)).join("pods")
    }

    fn record_dir(&self, uid: &str, volume: &str) -> PathBuf {
        self.pods_dir().join(uid).join("volumes").join(PLUGIN_DIR).join(volume)
    }

    /// Writes a record and syncs it to disk.
    pub fn save(&self, uid: &str, record: &Record) -> Result<(), VolumeError> {
        let dir = self.record_dir(uid, &record.volume);
        let failed = |error: std::io::Error| VolumeError::io(&dir, error);
        let json = serde_json::to_vec(record).map_err(|error| failed(error.into()))?;
        if fs::read(dir.join(RECORD_FILE)).is_ok_and(|existing| existing == json) {
            return Ok(());
        }

        fs::create_dir_all(&dir).map_err(failed)?;
        let path = dir.join(RECORD_FILE);
        let temp_path = dir.join(".vol_data.new");
        // After a power loss, the record must keep a fenced volume from being mounted without a grant.
        let durability = if record.fencing.is_some() { Durability::Durable } else { Durability::ContentOnly };
        atomic_file::write_via(&path, &temp_path, &json, DEFAULT_MODE, durability).map_err(failed)
    }

    /// Removes a record, and the pod's directory after its last record.
    pub fn remove(&self, uid: &str, volume: &str) -> Result<(), VolumeError> {
        let dir = self.record_dir(uid, volume);
        match fs::remove_file(dir.join(RECORD_FILE)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(VolumeError::io(&dir, error)),
            _ => {}
        }
        // Remove only empty directories.
        let ancestors = dir.ancestors().take_while(|ancestor| *ancestor != self.pods_dir());
        ancestors.take_while(|ancestor| fs::remove_dir(ancestor).is_ok()).for_each(drop);
        Ok(())
    }

    /// Returns a pod's records. Unreadable ones are logged and skipped.
    pub fn for_pod(&self, uid: &str) -> Vec<Record> {
        let dir = self.pods_dir().join(uid).join("volumes").join(PLUGIN_DIR);
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let read = |path: PathBuf| {
            let json = fs::read(&path).ok()?;
            let read = serde_json::from_slice(&json);
            read.inspect_err(
                |error| tracing::warn!(path = %path.display(), %error, "failed to parse CSI volume record"),
            )
            .ok()
        };

        let mut all: Vec<Record> = entries.filter_map(|entry| read(entry.path().join(RECORD_FILE))).collect();
        all.sort_by(|a, b| a.volume.cmp(&b.volume));
        all
    }

    /// Returns the UIDs of the pods that have records.
    pub fn uids(&self) -> Vec<String> {
        let entries = fs::read_dir(self.pods_dir()).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|uid| !self.for_pod(uid).is_empty()).collect()
    }

    /// Returns all records, each with its pod's UID.
    pub fn all(&self) -> Vec<(String, Record)> {
        let with_uid =
            |uid: String| self.for_pod(&uid).into_iter().map(move |record| (uid.clone(), record)).collect::<Vec<_>>();
        self.uids().into_iter().flat_map(with_uid).collect()
    }
}
