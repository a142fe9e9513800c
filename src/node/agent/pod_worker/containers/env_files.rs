//! Reads the files that a container's environment variables refer to (`fileKeyRef`).

use crate::spec::{EnvFileError, EnvFiles, SpecError};
use k8s_openapi::api::core::v1::Container;
use raftsman_node_volumes as volumes;
use raftsman_runtime::interface::Pods;
use raftsman_util::panic_guard::try_catch_blocking;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

/// Limit for all of a container's env files together; the same as for a ConfigMap.
const MAX_TOTAL_BYTES: u64 = 1 << 20;

/// The files are in the pod's local directories, so reading never waits for a remote server.
pub async fn read(pods: &dyn Pods, uid: &str, container: &Container) -> Result<EnvFiles, SpecError> {
    let referenced: BTreeSet<_> =
        EnvFiles::selectors(container).map(|file| (file.volume_name.clone(), file.path.clone())).collect();
    if referenced.is_empty() {
        return Ok(EnvFiles::default());
    }

    let dir = pods.pod_dir(uid);
    try_catch_blocking(move || read_files(&dir, referenced)).await?
}

fn read_files(dir: &Path, referenced: BTreeSet<(String, String)>) -> Result<EnvFiles, SpecError> {
    let mut files = EnvFiles::default();
    let mut remaining = MAX_TOTAL_BYTES;

    for (volume, path) in referenced {
        let failed = |source| SpecError::EnvFile { volume: volume.clone(), path: path.clone(), source };
        // A stored pod may predate the validation of this name, which becomes part of a path.
        if !raftsman_apimachinery::format::dns_label(&volume).is_empty() {
            return Err(failed(EnvFileError::InvalidVolumeName));
        }

        let subpath = Path::new(path.trim_start_matches('/'));
        match raftsman_runtime::read_subpath(&volumes::fault_disk::empty_dir_path(dir, &volume), subpath, remaining) {
            Ok(bytes) => {
                remaining = remaining.saturating_sub(bytes.len() as u64);
                let text = String::from_utf8(bytes).map_err(|_| failed(EnvFileError::NotUtf8))?;
                files.texts.insert((volume, path), text);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(failed(EnvFileError::Read(error))),
        }
    }

    Ok(files)
}
