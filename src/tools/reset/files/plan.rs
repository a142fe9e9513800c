//! Sorts the entries of a host's directories into raftsman's and those of others. Changes nothing.

use super::{DISCARDED_STORE, FilePlan};
use crate::host::{DEFAULT_KUBELET_DIR, Host, entries, name_of};
use crate::mounts::Mounts;
use raftsman_api::lineage::data_dir::{RECORD_FILE, STAMP_FILE};
use raftsman_api::lineage::history::LINEAGE_FILE;
use raftsman_api::replicated::{COPIES_DIR, MOUNTS_DIR, PROCESS_DIR};
use raftsman_cli::machine::{LocalClusterIdentity, real_path};
use raftsman_config::{NODE_SECRETS_KEY_FILE, key_dir_beside, lease_page_path};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Each of the last three identifies a store.
const STORE_ENTRIES: [&str; 12] = [
    "yielded",
    "log",
    "state",
    "state.old",
    "snapshots",
    "incoming",
    "reserve",
    "reserve-inodes",
    "reserve-log",
    "restoring",
    "sealing",
    "lineage",
];
/// In `DATA_DIR/node`, besides the pods and local volumes.
const NODE_ENTRIES: [&str; 21] = [
    LINEAGE_FILE,
    MOUNTS_DIR,
    PROCESS_DIR,
    "populated",
    "desired",
    "failing-mounts",
    "faults",
    "fencing.json",
    "fencing.new",
    "freezes",
    "frozen.json",
    "names",
    "network-key",
    "network-key.new",
    "recycled",
    "static-pods-of-directory",
    "static-pods-of-directory.new",
    "static-pods-of-url",
    "static-pods-of-url.new",
    "terminations",
    "thaw",
];
/// In `DATA_DIR/node`: the images of local volumes that have a file system of their own, and their mount points.
const FAULT_DISKS: &str = "fault-disks";
/// Besides `refs`, which identifies an image store and is therefore deleted last.
const IMAGE_ENTRIES: [&str; 10] =
    ["blobs", "partial", "layers", "seals", "images", "access", "leases", "locks", "tenants", "tmp"];
const KUBELET_ENTRIES: [&str; 6] =
    ["pods", "plugins", "plugins_registry", "device_claims", "device-plugins", "pod-resources"];
/// Files that a real kubelet writes into its directory, and raftsman does not.
const KUBELET_MARKERS: [&str; 4] = ["cpu_manager_state", "memory_manager_state", "kubeadm-flags.env", "kubeconfig"];
/// Each may also have a suffix, such as `.new`.
const PKI_FILES: [&str; 10] = [
    RECORD_FILE,
    NODE_SECRETS_KEY_FILE,
    "ca.crt",
    "ca.key",
    "sa.key",
    "host.crt",
    "host.key",
    "disk.key",
    "network-key",
    "masters.json",
];
/// Written beside the configuration by `raftsman deploy`.
const DEPLOY_FILES: [&str; 4] = ["config.yaml.previous", ".config.yaml.new", ".deployed.json", ".deployed.service"];
/// Left by an interrupted atomic write.
const TEMP_PREFIX: &str = ".new-";
/// For resolving a path that may be on a file server.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

const FOREIGN: &str = "not known to be raftsman's";
const BACKUPS: &str = "backups, which contain the cluster's Secrets and may contain its CA key";
const BACKUP_KEY: &str = "decrypts the default backups; delete it before you dispose of the machine";
const MOUNTED: &str = "is or contains a mount point; unmount or empty it yourself";

#[derive(Debug, Clone, Copy, Default)]
pub struct FileOptions {
    pub delete_volumes: bool,
    /// Another running host uses the image store.
    pub are_images_shared: bool,
}

pub fn plan(host: &Host, options: FileOptions) -> anyhow::Result<FilePlan> {
    let mounts = node_mounts(host)?;
    let foreign_mounts = mounts.remaining();
    let protected = protected_paths(host, &foreign_mounts);
    let mut planner = Planner { host, foreign_mounts, protected, plan: FilePlan { mounts, ..FilePlan::default() } };

    // First, so that an interrupted reset leaves no host that can start on a part of its data.
    planner.keys();
    planner.store();
    planner.deployed_manifests();
    planner.delete([host.data_dir.join(raftsman_config::LOG_STORE_DIRECTORY)]);
    if host.is_node() {
        planner.logs();
        planner.kubelet();
        planner.images(options.are_images_shared);
        planner.node(options.delete_volumes);
    }

    planner.delete([host.data_dir.join(STAMP_FILE)]);
    planner.configuration();
    planner.report_the_rest();
    Ok(planner.plan)
}

fn has_real_kubelet(host: &Host) -> bool {
    KUBELET_MARKERS.iter().any(|name| host.kubelet_dir.join(name).exists())
}

/// The node's entries in the kubelet directory. Beside a real kubelet, these are only the directories of its own pods.
fn kubelet_entries(host: &Host) -> Vec<PathBuf> {
    let pods = host.kubelet_dir.join("pods");
    match has_real_kubelet(host) {
        true if pods.is_symlink() => Vec::new(),
        true => host.pod_uids().iter().map(|uid| pods.join(uid)).collect(),
        false => KUBELET_ENTRIES.iter().map(|name| host.kubelet_dir.join(name)).collect(),
    }
}

fn node_mounts(host: &Host) -> anyhow::Result<Mounts> {
    let mut mounts = Mounts::read()?;
    if host.is_node() {
        let dirs = host
            .pod_dirs()
            .into_iter()
            .chain(kubelet_entries(host))
            .chain([FAULT_DISKS, MOUNTS_DIR].map(|name| host.node_dir().join(name)));
        dirs.filter(|dir| !dir.is_symlink()).for_each(|dir| mounts.add_below(&dir));
        if !has_real_kubelet(host) {
            mounts.add_self_bind(&host.kubelet_dir);
        }
    }
    Ok(mounts)
}

/// Paths that are kept wherever they are.
fn protected_paths(host: &Host, foreign_mounts: &[PathBuf]) -> Vec<(PathBuf, &'static str)> {
    let config = &host.config;
    let mut all = backup_paths(host);
    all.extend(config.encryption.key_file.clone().map(|file| (file, "encryption.keyFile")));
    all.extend(config.audit.as_ref().and_then(|audit| Some((audit.log.as_ref()?.path.clone(), "the audit log"))));
    let is_cluster = |dir: &PathBuf| !foreign_mounts.contains(dir) && LocalClusterIdentity::read(dir).is_some();
    let clusters = entries(&host.data_dir).into_iter().filter(is_cluster);
    all.extend(clusters.map(|dir| (dir, "a local cluster; `raftsman down` removes it")));
    all.into_iter().filter_map(|(path, reason)| Some((resolve_existing(path)?, reason))).collect()
}

/// The backups, and what a restore of them needs.
fn backup_paths(host: &Host) -> Vec<(PathBuf, &'static str)> {
    let backup = host.config.backup.clone().unwrap_or_default();
    let default_dir = host.data_dir.join("backups");
    let disk_key = host.config.encryption.key_file.clone().unwrap_or_else(|| host.pki_dir.join("disk.key"));
    let backup_key = disk_key.with_file_name("backup.key");

    let mut all = Vec::new();
    // A master that cannot save `backup.key` derives it from the disk key each time.
    let uses_own_key = backup.dir.is_none() && backup.passphrase_file.is_none();
    if uses_own_key && resolve_existing(backup_key.clone()).is_none() && !entries(&default_dir).is_empty() {
        all.push((disk_key, BACKUP_KEY));
    }

    all.extend([(default_dir, BACKUPS), (backup_key, BACKUP_KEY), (host.pki_dir.join("backup.key"), BACKUP_KEY)]);
    all.extend(backup.dir.map(|dir| (dir, BACKUPS)));
    all.extend(backup.passphrase_file.map(|file| (file, "the passphrase of backups")));
    all.extend(backup.s3.and_then(|s3| s3.credentials_file).map(|file| (file, "the credentials for backups in S3")));
    all
}

/// Resolves symlinks; `None` if the path does not exist. Returns it unchanged if its file server does not respond.
fn resolve_existing(path: PathBuf) -> Option<PathBuf> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let given = path.clone();
    std::thread::spawn(move || sender.send(path.exists().then(|| real_path(&path))));
    receiver.recv_timeout(RESOLVE_TIMEOUT).unwrap_or(Some(given))
}

struct Planner<'a> {
    host: &'a Host,
    foreign_mounts: Vec<PathBuf>,
    protected: Vec<(PathBuf, &'static str)>,
    plan: FilePlan,
}

impl Planner<'_> {
    fn keep(&mut self, path: &Path, reason: &'static str) {
        self.plan.kept.entry(path.to_owned()).or_insert(reason);
    }

    /// Whether `path` exists and can be deleted with all its contents. If not, records why it is kept.
    fn can_delete(&mut self, path: &Path) -> bool {
        let protected = self.protected.iter().find(|(protected, _)| protected.starts_with(path));
        let mounted = self.foreign_mounts.iter().any(|point| point.starts_with(path)).then_some(MOUNTED);
        // A mount point is not accessed, because its file server may be down.
        let Some(reason) = protected.map(|(_, reason)| *reason).or(mounted) else {
            return path.symlink_metadata().is_ok();
        };
        self.keep(path, reason);
        false
    }

    /// Whether entries of a directory that the configuration does not name can be deleted.
    fn can_enter(&mut self, dir: &Path) -> bool {
        let protected = self.protected.iter().find(|(protected, _)| protected == dir).map(|(_, reason)| *reason);
        let mounted = self.foreign_mounts.iter().any(|point| point == dir).then_some(MOUNTED);
        let linked = || dir.is_symlink().then_some("a symbolic link; empty its target yourself");
        let Some(reason) = protected.or(mounted).or_else(linked) else { return dir.is_dir() };
        self.keep(dir, reason);
        false
    }

    /// Like [`Self::can_delete`]. Of a symlink only the link is deleted, so its target is reported.
    fn claim(&mut self, path: &Path) -> bool {
        let can_delete = self.can_delete(path);
        if can_delete && path.is_symlink() && path.exists() && !self.plan.deleted.contains(&real_path(path)) {
            self.keep(&real_path(path), "the target of a symbolic link");
        }
        can_delete
    }

    fn delete(&mut self, paths: impl IntoIterator<Item = PathBuf>) {
        let paths: Vec<PathBuf> = paths.into_iter().filter(|path| self.claim(path)).collect();
        self.plan.deleted.extend(paths);
    }

    fn delete_last(&mut self, path: PathBuf) {
        if self.claim(&path) {
            self.plan.deleted_last.push(path);
        }
    }

    fn store(&mut self) {
        let store = self.host.store_dir();

        let has = |name: &&str| store.join(name).is_dir();
        let is_store =
            ["restoring", "sealing", "lineage"].iter().any(has) || ["log", "state", "snapshots"].iter().all(has);
        let is_shared = entries(&store).iter().any(|entry| !STORE_ENTRIES.contains(&name_of(entry)));
        let has_own_disk = self.foreign_mounts.contains(&store);

        if is_store && !is_shared && !has_own_disk && self.claim(&store) {
            self.plan.store = Some(store);
        } else if is_store && (has_own_disk || (is_shared && self.can_enter(&store))) {
            self.delete(STORE_ENTRIES.map(|name| store.join(name)));
            self.plan.directories.push(store);
        } else if self.host.is_master() && !is_store && self.can_enter(&store) {
            self.plan.directories.push(store);
        }

        self.delete([DISCARDED_STORE, "store.restoring"].map(|name| self.host.data_dir.join(name)));
    }

    /// The copies that `raftsman deploy` has made. A later cluster on this host would apply them.
    fn deployed_manifests(&mut self) {
        let dir = self.host.data_dir.join("manifests");
        if self.host.is_master() && self.can_enter(&dir) {
            let deployed = dir.join("cluster-file");
            for other in entries(&dir).iter().filter(|entry| **entry != deployed) {
                self.keep(other, "manifests that you added; a later cluster on this host would apply them");
            }
            self.delete([deployed]);
            self.plan.directories.push(dir);
        }
    }

    /// A kubelet uses the same log directories, so logs are matched by the pods' UIDs.
    fn logs(&mut self) {
        let uids = self.host.pod_uids();
        let is_own =
            |dir: &Path| name_of(dir).rsplit_once('_').is_some_and(|(_, uid)| uids.iter().any(|own| own == uid));

        let [pods, containers] = ["pods", "containers"].map(|name| self.host.log_dir.join(name));
        if self.can_enter(&containers) {
            let points_to_own = |link: &PathBuf| link.read_link().is_ok_and(|log| log.ancestors().any(is_own));
            self.plan.deleted.extend(entries(&containers).into_iter().filter(points_to_own));
        }
        if self.can_enter(&pods) {
            self.delete(entries(&pods).into_iter().filter(|dir| is_own(dir)));
        }

        self.plan.directories.extend([pods, containers]);
    }

    fn kubelet(&mut self) {
        let dir = &self.host.kubelet_dir;
        self.delete(kubelet_entries(self.host));
        if has_real_kubelet(self.host) {
            self.keep(dir, "a kubelet uses it too");
        } else {
            self.remove_if_dedicated(dir);
        }
    }

    fn images(&mut self, is_shared: bool) {
        let dir = &self.host.image_dir;
        let is_of_local_cluster = dir.parent().and_then(LocalClusterIdentity::read).is_some();
        if !dir.join("refs").is_dir() {
            return;
        }

        if is_shared || is_of_local_cluster {
            self.keep(dir, "images that other hosts use too");
        } else if self.host.config.image_dir.is_some() || self.can_enter(dir) {
            self.delete(IMAGE_ENTRIES.map(|name| dir.join(name)));
            self.delete_last(dir.join("refs"));
            if dir.starts_with(&self.host.data_dir) && *dir != self.host.data_dir {
                self.plan.directories.push(dir.clone());
            } else {
                self.remove_if_dedicated(dir);
            }
        }
    }

    fn node(&mut self, delete_volumes: bool) {
        // The page is named after the path as configured.
        let lease_page = lease_page_path(&self.host.config.data_dir.join("node"));
        self.delete([raftsman_config::volume_lease_dir(&lease_page), lease_page]);
        let dir = self.host.node_dir();
        if !self.can_enter(&dir) {
            return;
        }
        let is_own = |path: &PathBuf| NODE_ENTRIES.contains(&name_of(path)) || name_of(path).starts_with(TEMP_PREFIX);
        self.delete(entries(&dir).into_iter().filter(is_own));

        let fault_disks = dir.join(FAULT_DISKS);
        self.volumes(dir.join("local-path"), delete_volumes);
        self.volumes(dir.join(COPIES_DIR), delete_volumes);
        // Volumes link into their fault disks, which are planned next.
        self.plan.kept.retain(|path, _| !path.starts_with(&fault_disks));
        self.volumes(fault_disks, delete_volumes);

        self.host.pod_dirs().into_iter().for_each(|dir| self.delete_last(dir));
        self.plan.directories.push(dir);
    }

    fn volumes(&mut self, volumes: PathBuf, delete_volumes: bool) {
        if !delete_volumes && (self.foreign_mounts.contains(&volumes) || !entries(&volumes).is_empty()) {
            self.keep(&volumes, "data of PersistentVolumes (see --delete-volumes)");
        } else if self.can_enter(&volumes) {
            self.delete(entries(&volumes));
            self.plan.directories.push(volumes);
        }
    }

    fn keys(&mut self) {
        let is_key = |path: &PathBuf| {
            // `raftsman deploy` writes through `.NAME.new`.
            let name = name_of(path).strip_prefix('.').unwrap_or(name_of(path));
            let is_variant =
                |known: &&str| name.strip_prefix(known).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
            !path.is_dir() && (PKI_FILES.iter().any(is_variant) || name_of(path).starts_with(TEMP_PREFIX))
        };
        self.delete(entries(&self.host.pki_dir).into_iter().filter(is_key));

        let key_dir = real_path(&key_dir_beside(&self.host.config.data_dir));
        if key_dir.is_dir() {
            self.delete(entries(&key_dir).into_iter().filter(is_key));
            self.plan.directories.push(key_dir);
        }

        // Keys that have left dataDir are linked from pki.dir.
        let FilePlan { kept, deleted, .. } = &mut self.plan;
        kept.retain(|path, _| !deleted.contains(path));
        let backup_key = self.host.pki_dir.join("backup.key");
        if backup_key.is_symlink() {
            self.keep(&backup_key, BACKUP_KEY);
        }
    }

    fn configuration(&mut self) {
        let Host { pki_dir, data_dir, config_file, .. } = self.host;
        let config_dir = real_path(config_file.parent().unwrap_or(config_file));

        if config_file.ends_with("config.yaml") {
            self.delete(DEPLOY_FILES.map(|name| config_dir.join(name)));
        }
        self.delete_last(config_dir.join(config_file.file_name().unwrap_or_default()));

        if [data_dir, &config_dir].iter().any(|parent| *pki_dir == parent.join("pki"))
            && *pki_dir != Path::new("/etc/pki")
        {
            self.plan.directories.push(pki_dir.clone());
        } else {
            self.remove_if_dedicated(pki_dir);
        }

        self.remove_if_dedicated(&config_dir);
        self.remove_if_dedicated(data_dir);
    }

    /// A configured directory such as `/srv` may have existed before, so only those named for raftsman are removed.
    fn remove_if_dedicated(&mut self, dir: &Path) {
        if dir == Path::new(DEFAULT_KUBELET_DIR) || dir.to_string_lossy().contains("raftsman") {
            self.plan.directories.push(dir.to_owned());
        }
    }

    /// Reports the protected paths, and whatever else stays in raftsman's own directories.
    fn report_the_rest(&mut self) {
        for (path, reason) in self.protected.clone() {
            self.keep(&path, reason);
        }
        let log_dirs = ["pods", "containers"].map(|name| self.host.log_dir.join(name));
        let own_dirs = self.plan.directories.iter().filter(|dir| !log_dirs.contains(dir));
        let is_planned = |entry: &PathBuf| {
            let mut planned = self.plan.paths().chain(&self.plan.directories).chain(self.plan.kept.keys());
            planned.any(|path| path.starts_with(entry))
        };
        let rest: Vec<PathBuf> = own_dirs.flat_map(|dir| entries(dir)).filter(|entry| !is_planned(entry)).collect();
        rest.iter().for_each(|entry| self.keep(entry, FOREIGN));
    }
}
