//! Reads the files that a container's variables come from.

use super::worker::Worker;
use crate::contain::blocking;
use crate::spec::{EnvFiles, SpecError};
use crate::volumes;
use k8s_openapi::api::core::v1::Container;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

/// All such files of a container together may have as much as a ConfigMap.
const MOST: u64 = 1 << 20;

impl Worker {
    /// They are in the pod's own directories, for which no server is waited.
    pub(super) async fn env_files(&self, container: &Container) -> Result<EnvFiles, SpecError> {
        let named: BTreeSet<_> =
            EnvFiles::named(container).map(|file| (file.volume_name.clone(), file.path.clone())).collect();
        if named.is_empty() {
            return Ok(EnvFiles::default());
        }
        let dir = self.shared.pods.pod_dir(&self.uid);
        blocking(move || read(&dir, named)).await.map_err(|panic| SpecError(panic.to_string()))?
    }
}

fn read(dir: &Path, named: BTreeSet<(String, String)>) -> Result<EnvFiles, SpecError> {
    let (mut files, mut room) = (EnvFiles::default(), MOST);
    for (volume, path) in named {
        let failed = |why: String| SpecError(format!("file {path:?} of volume {volume:?}: {why}"));
        // A pod that an earlier version has stored may name anything here.
        if !raftsman_api::format::dns_label(&volume).is_empty() {
            return Err(failed("no volume has such a name".to_owned()));
        }
        let part = Path::new(path.trim_start_matches('/'));
        match raftsman_runtime::read_part(&volumes::place(dir, &volume), part, room) {
            Ok(bytes) => {
                room = room.saturating_sub(bytes.len() as u64);
                let text = String::from_utf8(bytes).map_err(|_| failed("it is not UTF-8".to_owned()))?;
                files.texts.insert((volume, path), text);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error.to_string())),
        }
    }
    Ok(files)
}
