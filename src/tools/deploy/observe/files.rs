//! The state of the files that the cluster file names or carries.

use crate::input::{CarriedFile, sha256};
use crate::named_files::named_files;
use crate::remote::{Script, paths};
use raftsman_config::ClusterFile;
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileState {
    Directory,
    File { sha256: String, is_executable: bool, is_pem: bool },
}

impl From<&CarriedFile> for FileState {
    fn from(file: &CarriedFile) -> Self {
        Self::File {
            sha256: sha256(file.content.as_bytes()),
            is_executable: file.mode & 0o100 != 0,
            is_pem: file.content.contains("-----BEGIN "),
        }
    }
}

/// Appends a call of `inspect`, which probe.sh defines, for each file.
pub fn inspect_all(script: &mut Script, file: &ClusterFile) {
    let mut wanted = BTreeSet::from([paths::PROXY_DROP_IN, paths::PROXY_ENVIRONMENT].map(PathBuf::from));
    wanted.extend(file.files.iter().map(|entry| entry.path.clone()));
    for host in &file.hosts {
        wanted.extend(named_files(&file.host_config(host, "")).into_iter().map(|named| named.path));
    }

    for path in &wanted {
        script.set_path("path", path).code(r#"inspect "$path""#);
    }
}

/// Parses `FLAGS SHA256 PATH`.
pub fn parse_state(line: &str) -> Option<(PathBuf, FileState)> {
    let (flags, rest) = line.split_once(' ')?;
    let (checksum, path) = rest.split_once(' ')?;

    let state = match flags {
        "d" => FileState::Directory,
        _ => FileState::File {
            sha256: checksum.to_owned(),
            is_executable: flags.contains('x'),
            is_pem: flags.contains('p'),
        },
    };

    Some((path.into(), state))
}
