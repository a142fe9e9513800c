//! Which files and mounts in a cluster's directory are the cluster's.
//!
//! `/var/lib/raftsman/NAME` is *dedicated*: everything in it belongs to the cluster. A directory given by `--dir`, a
//! symlink's target and a mounted disk are *shared* with their owner. There, the cluster owns only the hosts that its plan
//! lists, and in their directories only what a host writes. No record of ownership is needed, so this holds for the clusters
//! of earlier releases too. [`check_unused`] and [`claim`] keep a cluster from taking over files that it did not make.

use crate::command::cluster_dir;
use crate::command::selection::ROOT;
use crate::plan::LocalCluster;
use anyhow::{Context, bail};
use raftsman_api::lineage::data_dir::STAMP_FILE;
use raftsman_api::replicated::{COPIES_DIR, MOUNTS_DIR};
use raftsman_cli::machine::{PLAN_FILE, mount_points, real_path, unmount_matching};
use raftsman_config::{LOG_STORE_DIRECTORY, NODE_SECRETS_KEY_FILE, key_dir_beside};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// In a host's directory.
pub const VOLUMES_DIR: &str = "node/local-path";

const KUBECONFIG: &str = "admin.kubeconfig";
const CA_FILES: [&str; 3] = ["ca.crt", "ca.key", "sa.key"];
const IMAGE_ENTRIES: [&str; 11] =
    ["blobs", "partial", "layers", "seals", "refs", "images", "access", "leases", "locks", "tenants", "tmp"];
const HOST_ENTRIES: [&str; 14] = [
    "config.yaml",
    "pki",
    "log",
    "log.1",
    "pid",
    "store",
    "store.discarded",
    "store.restoring",
    "backups",
    "node",
    "kubelet",
    "var/log",
    LOG_STORE_DIRECTORY,
    STAMP_FILE,
];
/// In `HOST.keys`, which keeps them apart from the data that they protect.
const HOST_KEYS: [&str; 7] =
    ["host.key", "network-key", "ca.key", "sa.key", "disk.key", "backup.key", NODE_SECRETS_KEY_FILE];
/// A host creates these, but others may fill them.
const HOST_PARENTS: [&str; 2] = ["var", "manifests"];
/// Left by an interrupted atomic write.
const TEMP_PREFIX: &str = ".new-";

/// The entries of a directory, sorted and without a file system's `lost+found`. A missing directory has none.
pub fn entries(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let listed = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>()),
    };

    let mut entries = listed.with_context(|| format!("list {}", dir.display()))?;
    entries.retain(|entry| name_of(entry) != "lost+found");
    entries.sort();

    Ok(entries)
}

pub fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Matches `m1` and `n12`.
pub fn is_host(name: &str) -> bool {
    name.strip_prefix(['m', 'n']).is_some_and(is_number)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Matches `disk.key.2`, which a master writes if `disk.key` holds the key of an earlier data directory.
fn is_numbered_key(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(key, number)| HOST_KEYS.contains(&key) && is_number(number))
}

/// Whether `up` creates or reads an entry of this name in a cluster's directory.
pub fn is_cluster_entry(entry: &Path) -> bool {
    let name = name_of(entry);
    [PLAN_FILE, KUBECONFIG, "pki", "images"].contains(&name)
        || name.starts_with(TEMP_PREFIX)
        || is_host(name.strip_suffix(".env").or(name.strip_suffix(".keys")).unwrap_or(name))
}

fn is_dedicated(name: &str, dir: &Path) -> bool {
    dir == Path::new(ROOT).join(name) && !dir.is_symlink() && !raftsman_sys::is_mount_point(dir)
}

fn ensure_empty(dir: &Path) -> anyhow::Result<()> {
    match entries(dir)?.first() {
        Some(entry) => Err(in_use(entry)),
        None => Ok(()),
    }
}

fn in_use(path: &Path) -> anyhow::Error {
    anyhow::anyhow!(
        "{} exists, and the cluster would take it for its own; move it away, or choose another directory with --dir",
        path.display()
    )
}

/// Rejects a directory for a new cluster if `up` would overwrite something in it, or `down` would delete it.
pub fn check_unused(name: &str, dir: &Path) -> anyhow::Result<()> {
    if is_dedicated(name, dir) {
        // The remains of an interrupted `up` are no obstacle.
        return entries(dir)?.iter().find(|entry| !is_cluster_entry(entry)).map_or(Ok(()), |entry| Err(in_use(entry)));
    }

    let kubeconfig = dir.join(KUBECONFIG);
    if kubeconfig.symlink_metadata().is_ok() {
        return Err(in_use(&kubeconfig));
    }

    // `down` does not follow these links, so they may lead to a CA or an image store that outlives the cluster.
    let mut own = ["pki", "images"].into_iter().map(|name| dir.join(name)).filter(|path| !path.is_symlink());
    own.try_for_each(|path| ensure_empty(&path))
}

/// In a shared directory, checks that the new hosts' directories are unused, and saves the plan before any of their files, so
/// that `down` knows what an interrupted command has left.
pub fn claim(cluster: &LocalCluster) -> anyhow::Result<()> {
    if is_dedicated(&cluster.name, &cluster.dir) {
        return Ok(());
    }

    let saved = cluster_dir::read(&cluster.dir)?;
    for host in &cluster.hosts {
        if saved.as_ref().is_none_or(|saved| saved.host(&host.name).is_none()) {
            let dir = cluster.host_dir(host);
            ensure_empty(&dir)?;
            ensure_empty(&key_dir_beside(&dir))?;
        }
    }

    cluster_dir::write_plan(cluster)
}

/// Gives up a new cluster of which no host has started, so that the directory can be used again.
pub fn abandon(cluster: &LocalCluster) -> anyhow::Result<()> {
    if is_dedicated(&cluster.name, &cluster.dir) {
        return cluster_dir::remove_plan(cluster);
    }
    Contents::of(&cluster.name, &cluster.dir)?.remove()
}

/// Unmounts what a host's agent and pods have mounted, and no disk that holds the host's directory, store or volumes.
pub fn unmount_host(dir: &Path) -> Vec<anyhow::Error> {
    let dir = real_path(dir);
    let errors = unmount_matching(|mount_point| is_hosts_mount(&dir, mount_point));

    // The supervisors of other hosts have copies of these mounts, which would keep the loop devices. They go with the mount
    // points. Nothing is removed recursively, in case a volume is still mounted.
    for volume in entries(&dir.join("node").join(MOUNTS_DIR)).unwrap_or_default() {
        let _ = std::fs::remove_dir(volume.join("mount"));
        let _ = std::fs::remove_file(volume.join("device"));
    }

    errors
}

fn is_hosts_mount(host_dir: &Path, mount_point: &Path) -> bool {
    mount_point.strip_prefix(host_dir).is_ok_and(|path| {
        let is_below_node = path.starts_with("node") && path != Path::new("node");
        path.starts_with("kubelet")
            || (is_below_node
                && !path.starts_with(VOLUMES_DIR)
                && !path.starts_with(Path::new("node").join(COPIES_DIR)))
    })
}

/// Files of a cluster or of one host.
#[derive(Debug, Default)]
pub struct Contents {
    /// The directories of the hosts.
    pub hosts: Vec<PathBuf>,
    /// Removed with all that they contain, in this order.
    trees: Vec<PathBuf>,
    /// Then removed if they are empty, in this order.
    parents: Vec<PathBuf>,
}

impl Contents {
    /// All that the cluster `name` has in `dir`.
    pub fn of(name: &str, dir: &Path) -> anyhow::Result<Self> {
        let mut contents = Self::default();
        let all = entries(dir)?;

        // Only at the default location is there a cluster without a readable plan.
        contents.hosts = match cluster_dir::read(dir) {
            Ok(Some(plan)) if !is_dedicated(name, dir) => plan.hosts.iter().map(|host| dir.join(&host.name)).collect(),
            _ => all.iter().filter(|entry| is_host(name_of(entry))).cloned().collect(),
        };

        if is_dedicated(name, dir) {
            for entry in all.into_iter().filter(|entry| name_of(entry) != PLAN_FILE) {
                if contents.hosts.contains(&entry) && !entry.is_symlink() && raftsman_sys::is_mount_point(&entry) {
                    contents.add_shared_host(&entry)?;
                } else {
                    contents.trees.push(entry);
                }
            }
        } else {
            for host in contents.hosts.clone() {
                contents.add_shared_host(&host)?;
                contents.add_keys(&host)?;
            }
            for (subdir, names) in [("pki", &CA_FILES[..]), ("images", &IMAGE_ENTRIES)] {
                if !dir.join(subdir).is_symlink() {
                    contents.add_named(&dir.join(subdir), names)?;
                }
            }
            contents.trees.push(dir.join(KUBECONFIG));
        }

        // Last, so that an interrupted `down` can be repeated.
        contents.trees.push(dir.join(PLAN_FILE));
        contents.parents.push(dir.to_owned());

        Ok(contents)
    }

    /// The data of the host that has `dir`. A link or a mount there stays, as the disk of its replacement.
    pub fn of_host(cluster: &LocalCluster, dir: &Path) -> anyhow::Result<Self> {
        let mut contents = Self { hosts: vec![dir.to_owned()], ..Self::default() };

        if !is_dedicated(&cluster.name, &cluster.dir) || dir.is_symlink() || raftsman_sys::is_mount_point(dir) {
            contents.add_shared_host(dir)?;
        } else {
            contents.trees = entries(dir)?;
            contents.parents.push(dir.to_owned());
        }
        contents.add_keys(dir)?;

        Ok(contents)
    }

    fn add_shared_host(&mut self, dir: &Path) -> anyhow::Result<()> {
        self.parents.extend(HOST_PARENTS.map(|name| dir.join(name)));
        self.add_named(dir, &HOST_ENTRIES)
    }

    fn add_keys(&mut self, host_dir: &Path) -> anyhow::Result<()> {
        let dir = key_dir_beside(host_dir);
        self.trees.extend(entries(&dir)?.into_iter().filter(|entry| is_numbered_key(name_of(entry))));

        self.add_named(&dir, &HOST_KEYS)
    }

    fn add_named(&mut self, dir: &Path, names: &[&str]) -> anyhow::Result<()> {
        self.trees.extend(names.iter().map(|name| dir.join(name)));
        self.trees.extend(entries(dir)?.into_iter().filter(|entry| name_of(entry).starts_with(TEMP_PREFIX)));
        self.parents.push(dir.to_owned());

        Ok(())
    }

    /// Removes nothing while a file system is mounted within: leftovers are better than lost data.
    pub fn remove(&self) -> anyhow::Result<()> {
        let mounts = mount_points()?;
        for tree in self.trees.iter().filter(|tree| !tree.is_symlink()).map(|tree| real_path(tree)) {
            if let Some(mount) = mounts.iter().find(|mount| mount.starts_with(&tree)) {
                bail!("the files are kept, because {} is a mount point; unmount it", mount.display());
            }
        }

        self.hosts.iter().for_each(|host| raftsman_runtime::discard_spilled_records(&host.join("node")));
        self.trees.iter().try_for_each(|tree| remove_tree(tree))?;

        // Each fails if it is a link or a mount point, or holds other files.
        for parent in &self.parents {
            let _ = std::fs::remove_dir(parent);
        }

        Ok(())
    }
}

/// Removes a file, a symlink (not its target) or a directory tree, if it exists.
fn remove_tree(path: &Path) -> anyhow::Result<()> {
    let removed = path.symlink_metadata().and_then(|metadata| {
        if metadata.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }
    });

    match removed {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(()),
        removed => removed.with_context(|| format!("remove {}", path.display())),
    }
}

/// Removes the link from a dedicated directory to the disk of a host that is gone.
pub fn remove_host_link(cluster: &LocalCluster, dir: &Path) -> anyhow::Result<()> {
    if dir.is_symlink() && is_dedicated(&cluster.name, &cluster.dir) { remove_tree(dir) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::choose_ranges;

    fn planned(dir: &Path) -> LocalCluster {
        LocalCluster::plan("web", dir, "c-1", choose_ranges(&[]).unwrap(), 1, 1).unwrap()
    }

    fn create(dir: &Path, file: &str) {
        let path = dir.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "mine").unwrap();
    }

    #[test]
    fn no_cluster_is_created_over_other_files() {
        for (file, is_accepted) in [
            ("photos/a.png", true),
            ("m2/file", true),
            ("m1.env", true),
            ("m1/lost+found/file", true),
            ("m1/log", false),
            ("pki/ca.key", false),
            ("images/logo.png", false),
            ("admin.kubeconfig", false),
        ] {
            let top = tempfile::tempdir().unwrap();
            create(top.path(), file);

            let claimed = check_unused("web", top.path()).and_then(|()| claim(&planned(top.path())));

            assert_eq!(claimed.is_ok(), is_accepted, "{file}");
            assert_eq!(top.path().join(PLAN_FILE).exists(), is_accepted, "{file}");
        }
    }

    #[test]
    fn a_cluster_does_not_grow_into_other_files() {
        let top = tempfile::tempdir().unwrap();
        let mut cluster = planned(top.path());
        cluster_dir::write(&cluster).unwrap();
        create(top.path(), "n2/file");
        claim(&cluster).unwrap();

        cluster.grow(1, 2).unwrap();

        assert!(claim(&cluster).unwrap_err().to_string().contains("n2/file exists"));
    }

    #[test]
    fn only_the_clusters_files_are_removed() {
        let foreign = [
            "photos/a.png",
            "m2/log",
            "m1/notes",
            "m1/var/notes",
            "m1.env",
            "images/logo.png",
            "pki/my.key",
            "m1.keys/disk.key.saved",
        ];
        let own = [
            "m1/store/log/1",
            "m1/.new-1",
            "m1/log.1",
            "m1.keys/disk.key.2",
            "m1.keys/backup.key.10",
            "m1.keys/ca.key",
            "m1.keys/sa.key",
            "n1.keys/host.key",
            "n1.keys/network-key",
            "n1.keys/secrets.key",
            "n1/var/log/pods/a",
            "n1/node/local-path/pvc-1/a",
            "images/refs/a",
        ];

        for foreign in [&foreign[..], &[]] {
            let top = tempfile::tempdir().unwrap();
            let dir = top.path().join("mine");
            cluster_dir::write(&planned(&dir)).unwrap();
            foreign.iter().chain(&own).for_each(|file| create(&dir, file));

            Contents::of("web", &dir).unwrap().remove().unwrap();

            assert_eq!(dir.exists(), !foreign.is_empty());
            foreign.iter().for_each(|file| assert!(dir.join(file).exists(), "{file}"));
            own.iter().for_each(|file| assert!(!dir.join(file).exists(), "{file}"));
        }
    }

    #[test]
    fn a_removed_cluster_can_be_created_again() {
        let top = tempfile::tempdir().unwrap();
        let cluster = planned(top.path());
        cluster_dir::write(&cluster).unwrap();
        ["notes", "m1.keys/disk.key", "m1.keys/disk.key.2"].iter().for_each(|file| create(top.path(), file));

        Contents::of("web", top.path()).unwrap().remove().unwrap();

        assert_eq!(entries(top.path()).unwrap(), [top.path().join("notes")]);
        check_unused("web", top.path()).and_then(|()| claim(&cluster)).unwrap();
    }

    #[test]
    fn a_linked_disk_loses_the_hosts_files_and_stays_linked() {
        let top = tempfile::tempdir().unwrap();
        let disk = top.path().join("disk");
        ["store/log/1", "config.yaml", "notes"].iter().for_each(|file| create(&disk, file));
        let host = top.path().join("m1");
        std::os::unix::fs::symlink(&disk, &host).unwrap();

        Contents::of_host(&planned(top.path()), &host).unwrap().remove().unwrap();

        assert!(host.is_symlink());
        assert_eq!(entries(&disk).unwrap(), [disk.join("notes")]);
    }

    #[test]
    fn only_the_mounts_of_agents_and_pods_are_the_hosts() {
        let is_own = |path: &str| is_hosts_mount(Path::new("/c/n1"), &Path::new("/c").join(path));

        for path in ["n1/kubelet", "n1/kubelet/pods/a/volumes/b", "n1/node/pods", "n1/node/fault-disks/a"] {
            assert!(is_own(path), "{path}");
        }
        for path in ["", "n1", "n1/store", "n1/node", "n1/node/local-path", "n1/node/local-path/a", "n10/kubelet"] {
            assert!(!is_own(path), "{path}");
        }
    }
}
