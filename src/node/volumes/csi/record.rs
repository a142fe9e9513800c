//! Records of published CSI volumes, written before the driver is called: a `vol_data.json` beside each volume of a
//! pod, as in the kubelet.

use super::fencing_state::FencingState;
use crate::presence::unless_absent;
use crate::{CsiError, VolumeError};
use raftsman_node_host::{DEFAULT_KUBELET_DIR, KubeletDir};
use raftsman_util::atomic_file::{self, DEFAULT_MODE, Durability};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, ErrorKind};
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

impl Record {
    pub fn is_persistent(&self) -> bool {
        self.volume_lifecycle_mode == "Persistent"
    }
}

/// What its path tells about a record that cannot be read.
pub(super) struct UnreadableRecord {
    /// As in [`Record::volume`].
    pub volume: String,
    /// Where the volume is published, if it has a file system. A host path.
    pub mount_point: PathBuf,
}

/// All records of a node.
///
/// A read that fails is an error, and never an absent record: the volume would be unstaged under another pod, or the
/// masters would detach it while it is mounted.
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
        let failed = |error: io::Error| VolumeError::io(&dir, error);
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

    /// Returns a pod's records. The kubelet's own are logged and skipped.
    pub fn for_pod(&self, uid: &str) -> Result<Vec<Record>, VolumeError> {
        self.read_pod(uid, &|_| true)
    }

    fn read_pod(&self, uid: &str, matters: &dyn Fn(&UnreadableRecord) -> bool) -> Result<Vec<Record>, VolumeError> {
        let dir = self.pods_dir().join(uid).join("volumes").join(PLUGIN_DIR);

        let mut all: Vec<Record> = Vec::new();
        for name in entry_names(&dir)? {
            let path = dir.join(&name).join(RECORD_FILE);
            match read_record(&path) {
                Ok(record) => all.extend(record),
                Err(source) => {
                    let unreadable = UnreadableRecord { volume: name, mount_point: path.with_file_name("mount") };
                    if matters(&unreadable) {
                        return Err(CsiError::UnreadableRecord { path, source }.into());
                    }
                }
            }
        }

        all.sort_by(|a, b| a.volume.cmp(&b.volume));
        Ok(all)
    }

    /// Whether a pod has records, or they cannot be read.
    pub fn may_exist(&self, uid: &str) -> bool {
        !self.for_pod(uid).is_ok_and(|records| records.is_empty())
    }

    /// Returns the UIDs of the pods that have a directory, with or without records.
    pub fn uids(&self) -> Result<Vec<String>, VolumeError> {
        entry_names(&self.pods_dir())
    }

    /// Returns all records, each with its pod's UID.
    pub fn all(&self) -> Result<Vec<(String, Record)>, VolumeError> {
        self.readable(&|_| true)
    }

    /// Like [`Self::all`], but a record that cannot be read is an error only if it `matters`.
    pub fn readable(&self, matters: &dyn Fn(&UnreadableRecord) -> bool) -> Result<Vec<(String, Record)>, VolumeError> {
        let mut all = Vec::new();
        for uid in self.uids()? {
            all.extend(self.read_pod(&uid, matters)?.into_iter().map(|record| (uid.clone(), record)));
        }

        Ok(all)
    }
}

/// `None` if the file is absent or the kubelet's. A damaged record is an error: its volume may be mounted.
fn read_record(path: &Path) -> io::Result<Option<Record>> {
    let Some(json) = unless_absent(fs::read(path))? else { return Ok(None) };

    match serde_json::from_slice(&json) {
        Ok(record) => Ok(Some(record)),
        Err(_) if is_kubelet_record(&json) => {
            tracing::warn!(path = %path.display(), "ignoring a CSI volume record that a kubelet wrote");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// The kubelet records the node's name, and no paths.
fn is_kubelet_record(json: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(json)
        .is_ok_and(|record| record.get("nodeName").is_some() && record.get("targetPath").is_none())
}

/// Empty if the directory is absent. No pod or volume has a name that is not UTF-8.
fn entry_names(dir: &Path) -> Result<Vec<String>, VolumeError> {
    let failed = |error: io::Error| VolumeError::io(dir, error);
    let Some(entries) = unless_absent(fs::read_dir(dir)).map_err(failed)? else { return Ok(Vec::new()) };

    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry.map_err(failed)?.file_name().into_string().ok());
    }

    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_the_record_of_a_kubelet_but_not_a_damaged_one() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records::new(KubeletDir::new(Some(directory.path().to_owned())));
        let dir = records.record_dir("a", "pv");
        fs::create_dir_all(&dir).unwrap();

        let read = |json: &str| {
            fs::write(dir.join(RECORD_FILE), json).unwrap();
            records.all()
        };

        let kubelet = r#"{"driverName": "d", "nodeName": "n", "specVolID": "pv", "volumeHandle": "v"}"#;
        assert!(read(kubelet).unwrap().is_empty());

        for damaged in ["", "{}", r#"{"driverName": "d", "volumeH"#, r#"{"volumeHandle": "v", "targetPath": "/t"}"#] {
            let error = read(damaged).unwrap_err().to_string();
            assert!(error.contains("pv/vol_data.json"), "{error}");
        }
    }
}
