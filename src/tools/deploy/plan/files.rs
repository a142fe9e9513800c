//! Checks the files that settings name, and plans the files that the cluster file carries.

use crate::input::{CarriedFile, Input};
use crate::named_files::{Usage, named_files};
use crate::observe::{FileState, HostFacts};
use crate::problem::Problem;
use crate::remote::paths;
use raftsman_config::{HostEntry, Role};
use std::path::{Path, PathBuf};

pub fn problems(input: &Input, host: &HostEntry, facts: &HostFacts) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut after = facts.files.clone();
    let key_file = facts.config.as_ref().and_then(|config| config.encryption.key_file.as_ref());

    for file in outdated(input, host, facts) {
        if key_file == Some(&file.path) && facts.files.contains_key(&file.path) {
            let cause = format!("files: {} would replace the key of the store", file.path.display());
            problems.push(Problem::new(&host.name, cause, "Remove the entry; the host keeps its key."));
        }

        if after.insert(file.path.clone(), FileState::from(&file)) == Some(FileState::Directory) {
            let cause = format!("files: {} is a directory", file.path.display());
            problems.push(Problem::new(&host.name, cause, "End `path` with the file's name."));
        }

        after.extend(file.path.parent().map(|dir| (Path::to_owned(dir), FileState::Directory)));
    }

    for named in named_files(&input.file.host_config(host, "")) {
        let defect = match (after.get(&named.path), named.usage) {
            (None, _) => "is missing or unreadable",
            (Some(FileState::Directory), Usage::Directory) => continue,
            (Some(FileState::Directory), _) => "is a directory",
            (Some(_), Usage::Directory) => "is not a directory",
            (Some(FileState::File { is_executable: false, .. }), Usage::Execute) => "is not executable",
            (Some(FileState::File { is_pem: false, .. }), Usage::Pem) => "is not in PEM format",
            (Some(_), _) => continue,
        };

        let cause = format!("{}: {} {defect}", named.setting, named.path.display());
        problems.push(Problem::new(&host.name, cause, "Provide it on the host, or with the cluster file's `files`."));
    }

    problems
}

pub fn outdated(input: &Input, host: &HostEntry, facts: &HostFacts) -> Vec<CarriedFile> {
    let wanted = input.files.iter().filter(|file| file.is_for(&host.roles));

    wanted.filter(|file| facts.files.get(&file.path) != Some(&FileState::from(*file))).cloned().collect()
}

pub fn only_for_masters(input: &Input) -> Vec<CarriedFile> {
    input.files.iter().filter(|file| !file.is_for(&[Role::Node])).cloned().collect()
}

/// Only the proxy's files become obsolete. A former entry of `files` may be the last copy of a passphrase.
pub fn obsolete(input: &Input, facts: &HostFacts) -> Vec<PathBuf> {
    let proxy_files = [paths::PROXY_DROP_IN, paths::PROXY_ENVIRONMENT].map(PathBuf::from);

    proxy_files.into_iter().filter(|path| input.file.proxy.is_none() && facts.files.contains_key(path)).collect()
}
