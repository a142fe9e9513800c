//! What drivers were asked to prepare, written down before they are: a file for each pod.

use super::DeviceError;
use super::claim::Claim;
use crate::contain::blocking;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

/// Another one after each start of the machine.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// One file.
#[derive(Serialize, Deserialize)]
struct Record {
    /// What was prepared before the machine last started is prepared again.
    boot: String,
    claims: Vec<Claim>,
}

/// The claims of all pods, by the pods' uids. Only one at a time may change those of one pod.
pub(super) struct Records {
    dir: PathBuf,
    boot: String,
    held: Mutex<BTreeMap<String, Vec<Claim>>>,
}

fn write(path: &Path, json: Option<&[u8]>) -> io::Result<()> {
    let Some(json) = json else {
        return fs::remove_file(path)
            .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) });
    };
    let (dir, new) = (path.parent().unwrap_or(path), path.with_extension("new"));
    fs::create_dir_all(dir)?;
    let mut file = fs::File::create(&new)?;
    file.write_all(json)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    fs::File::open(dir)?.sync_all()
}

impl Records {
    /// Those in a directory. One that cannot be read is logged and left alone. Blocks.
    pub fn read(dir: PathBuf) -> Self {
        let boot = fs::read_to_string(BOOT_ID).unwrap_or_default().trim().to_owned();
        let mut held = BTreeMap::new();
        for path in fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
            let Some(uid) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".json")) else { continue };
            match fs::read(&path).and_then(|json| Ok(serde_json::from_slice::<Record>(&json)?)) {
                Ok(mut record) => {
                    record.claims.iter_mut().filter(|_| record.boot != boot).for_each(|claim| claim.prepared = None);
                    held.insert(uid.to_owned(), record.claims);
                }
                Err(error) => tracing::warn!(path = %path.display(), %error, "a record of devices is unreadable"),
            }
        }
        Self { dir, boot, held: Mutex::new(held) }
    }

    /// Those of a pod.
    pub fn of(&self, pod: &str) -> Vec<Claim> {
        self.held.lock().get(pod).cloned().unwrap_or_default()
    }

    /// Pods that have any.
    pub fn pods(&self) -> Vec<String> {
        self.held.lock().keys().cloned().collect()
    }

    /// A claim of another pod than this one.
    pub fn of_others(&self, pod: &str, is: impl Fn(&Claim) -> bool) -> Option<Claim> {
        self.held
            .lock()
            .iter()
            .filter(|(other, _)| *other != pod)
            .flat_map(|(_, claims)| claims)
            .find(|claim| is(claim))
            .cloned()
    }

    /// Writes one of a pod's claims down, on the disk when this returns.
    pub async fn keep(&self, pod: &str, claim: &Claim) -> Result<(), DeviceError> {
        let mut claims = self.of(pod);
        claims.retain(|other| other.uid != claim.uid);
        claims.push(claim.clone());
        self.put(pod, claims).await
    }

    /// Forgets one, and the pod after its last one.
    pub async fn forget(&self, pod: &str, claim: &Claim) -> Result<(), DeviceError> {
        let mut claims = self.of(pod);
        claims.retain(|other| other.uid != claim.uid);
        self.put(pod, claims).await
    }

    async fn put(&self, pod: &str, claims: Vec<Claim>) -> Result<(), DeviceError> {
        if self.of(pod) == claims {
            return Ok(());
        }
        let (path, record) = (self.dir.join(format!("{pod}.json")), Record { boot: self.boot.clone(), claims });
        let json = serde_json::to_vec(&record).map_err(|error| DeviceError::io(&path, error))?;
        let (json, to) = ((!record.claims.is_empty()).then_some(json), path.clone());
        let written =
            blocking(move || write(&to, json.as_deref())).await.map_err(|panic| DeviceError::io(&path, panic))?;
        written.map_err(|error| DeviceError::io(&path, error))?;
        match record.claims.is_empty() {
            true => self.held.lock().remove(pod),
            false => self.held.lock().insert(pod.to_owned(), record.claims),
        };
        Ok(())
    }
}
