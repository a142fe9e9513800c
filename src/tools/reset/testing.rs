//! A host whose directories are all in a temporary directory.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::host::{Host, entries};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

pub const CONFIG: &str = "etc/raftsman/config.yaml";

pub struct Machine {
    pub root: PathBuf,
    _dir: tempfile::TempDir,
}

impl Machine {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { root: dir.path().canonicalize().unwrap(), _dir: dir }
    }

    pub fn path(&self, relative: &str) -> PathBuf {
        self.root.join(relative)
    }

    /// Creates files and their parents.
    pub fn create(&self, files: &[&str]) {
        for file in files.iter().map(|file| self.path(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
    }

    /// Configures a master that is also a node. `fields` replace the defaults.
    pub fn host(&self, fields: Value) -> anyhow::Result<Host> {
        let mut config = json!({
            "cluster": "c", "clusterId": "c-1", "name": "m1", "roles": ["master", "node"], "address": "192.0.2.1",
            "masters": [{ "name": "m1", "id": 1, "address": "192.0.2.1" }],
            "dataDir": self.path("raftsman"), "pki": { "dir": self.path("etc/raftsman/pki") },
            "kubeletDir": self.path("kubelet"), "logDir": self.path("log"),
        });
        fields.as_object().unwrap().iter().for_each(|(field, value)| config[field] = value.clone());
        self.create(&[CONFIG]);
        std::fs::write(self.path(CONFIG), config.to_string()).unwrap();
        Host::load(&self.path(CONFIG))
    }

    /// All files, symlinks and empty directories, sorted.
    pub fn leaves(&self) -> Vec<String> {
        let relative = |leaf: &PathBuf| leaf.strip_prefix(&self.root).unwrap().display().to_string();
        let mut all: Vec<String> = leaves(&self.root).iter().map(relative).collect();
        all.sort();
        all
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        raftsman_cli::machine::unmount_below(&self.root);
    }
}

fn leaves(path: &Path) -> Vec<PathBuf> {
    let children = if path.is_symlink() { Vec::new() } else { entries(path) };
    if children.is_empty() { vec![path.to_owned()] } else { children.iter().flat_map(|child| leaves(child)).collect() }
}
