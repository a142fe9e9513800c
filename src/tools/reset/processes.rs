//! Finds running `raftsman serve` processes that use what a reset would remove.

use crate::host::{DEFAULT_DATA_DIR, Host, entries, is_same_file, name_of};
use raftsman_config::{HostConfig, Role};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A running `raftsman serve`.
pub struct ServeProcess {
    pub pid: u32,
    /// As its command line names it.
    pub config_file: PathBuf,
    /// `None` if the file has become unreadable or invalid.
    config: Option<HostConfig>,
}

impl ServeProcess {
    /// Ignores processes of users other than root, who could name any file.
    pub fn all() -> Vec<Self> {
        let is_root = |dir: &PathBuf| dir.metadata().is_ok_and(|dir| dir.uid() == 0);
        entries(Path::new("/proc")).into_iter().filter(is_root).filter_map(|dir| Self::read(&dir)).collect()
    }

    fn read(dir: &Path) -> Option<Self> {
        let pid = name_of(dir).parse().ok()?;
        let line = String::from_utf8_lossy(&std::fs::read(dir.join("cmdline")).ok()?).into_owned();
        let config_file = config_argument(&line.split('\0').collect::<Vec<_>>())?;
        let mut process = Self { pid, config_file, config: None };
        let file = Some(process.resolve(&process.config_file)).filter(|file| file.is_file());
        process.config = file.and_then(|file| HostConfig::read(&file).ok());
        Some(process)
    }

    /// A path as the process sees it, which may be in another mount namespace.
    fn resolve(&self, path: &Path) -> PathBuf {
        match path.strip_prefix("/") {
            Ok(relative) => PathBuf::from(format!("/proc/{}/root", self.pid)).join(relative),
            Err(_) => PathBuf::from(format!("/proc/{}/cwd", self.pid)).join(path),
        }
    }

    fn shares_namespace(&self, kind: &str) -> bool {
        let namespace = |process: &str| PathBuf::from(format!("/proc/{process}/ns/{kind}"));
        is_same_file(&namespace(&self.pid.to_string()), &namespace("self"))
    }

    /// A resource that the process uses and that a reset of `host` would remove.
    pub fn conflict(&self, host: &Host) -> Option<&'static str> {
        let uses = |theirs: &Path, ours: &Path| is_same_file(&self.resolve(theirs), ours);
        if uses(&self.config_file, &host.config_file) {
            return Some("this configuration");
        }

        let config = self.config.as_ref()?;
        let are_nodes = config.has_role(Role::Node) && host.is_node();
        let has_same_cgroup = config.pods_cgroup() == host.config.pods_cgroup() && self.shares_namespace("cgroup");
        let conflicts = [
            (uses(&config.data_dir, &host.data_dir), "the same dataDir"),
            (uses(&config.pki.dir, &host.pki_dir), "the same pki.dir"),
            (are_nodes && self.shares_namespace("net"), "this machine's pod network"),
            (are_nodes && has_same_cgroup, "the same cgroupParent"),
        ];

        conflicts.into_iter().find_map(|(is_shared, what)| is_shared.then_some(what))
    }

    /// Whether the process is another host that shares the image store of `host`.
    pub fn shares_images(&self, host: &Host) -> bool {
        let dir = self.config.as_ref().map(|config| config.image_dir.clone().unwrap_or(config.data_dir.join("images")));
        self.conflict(host).is_none() && dir.is_some_and(|dir| is_same_file(&self.resolve(&dir), &host.image_dir))
    }
}

/// The configuration file of a `raftsman serve` command line; `None` for other commands.
pub fn config_argument(args: &[&str]) -> Option<PathBuf> {
    let flags = args.get(2..).filter(|_| args[1] == "serve")?;
    let value = |flag: &str| {
        flags.iter().enumerate().find_map(|(index, arg)| match arg.strip_prefix(flag)? {
            "" => flags.get(index + 1).copied(),
            rest => rest.strip_prefix('='),
        })
    };
    let joined =
        || value("--join").map(|_| Path::new(value("--data-dir").unwrap_or(DEFAULT_DATA_DIR)).join("config.yaml"));
    value("--config").map(PathBuf::from).or_else(joined)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_configuration_in_a_command_line() {
        for (line, expected) in [
            ("/usr/bin/raftsman serve --config /etc/a.yaml", Some("/etc/a.yaml")),
            ("raftsman serve --level-at-most 2 --config=a.yaml", Some("a.yaml")),
            ("raftsman serve --join m1:6443 --token t", Some("/var/lib/raftsman/config.yaml")),
            ("raftsman serve --join=m1 --data-dir /data", Some("/data/config.yaml")),
            ("raftsman reset --config /etc/a.yaml", None),
            ("ollama serve", None),
            ("init", None),
        ] {
            assert_eq!(config_argument(&line.split(' ').collect::<Vec<_>>()), expected.map(PathBuf::from), "{line}");
        }
    }
}
