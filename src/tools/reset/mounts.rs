//! Unmounts what pods and the agent have mounted, and nothing of the administrator's.

use raftsman_cli::machine::{mount_points, real_path, unmount_matching};
use raftsman_sys::Mount;
use std::path::{Path, PathBuf};

/// The mounts of a node.
#[derive(Debug, Default)]
pub struct Mounts {
    /// All mounts of the machine when the reset was planned.
    table: Vec<Mount>,
    /// Everything at or below these paths is unmounted.
    trees: Vec<PathBuf>,
}

impl Mounts {
    /// Reads the mount table. No mount counts as the node's until it is added.
    pub fn read() -> anyhow::Result<Self> {
        Ok(Self { table: Mount::all()?, trees: Vec::new() })
    }

    /// Adds all mounts below `dir`. A mount at `dir` itself is added only if it is the agent's bind of the directory onto
    /// itself, and not a disk.
    pub fn add_below(&mut self, dir: &Path) {
        let dir = real_path(dir);
        if is_self_bind(&self.table, &dir) {
            self.trees.push(dir);
        } else {
            let below = self.table.iter().filter(|mount| mount.point.starts_with(&dir) && mount.point != dir);
            self.trees.extend(below.map(|mount| mount.point.clone()));
        }
    }

    /// Adds the agent's bind of `dir` onto itself, unless that would also unmount something that was not added.
    pub fn add_self_bind(&mut self, dir: &Path) {
        if is_self_bind(&self.table, dir)
            && !self.remaining().iter().any(|point| point.starts_with(dir) && point != dir)
        {
            self.trees.push(dir.to_owned());
        }
    }

    fn contains(&self, point: &Path) -> bool {
        self.trees.iter().any(|tree| point.starts_with(tree))
    }

    pub fn count(&self) -> usize {
        self.table.iter().filter(|mount| self.contains(&mount.point)).count()
    }

    /// The mount points that are not the node's.
    pub fn remaining(&self) -> Vec<PathBuf> {
        self.table.iter().filter(|mount| !self.contains(&mount.point)).map(|mount| mount.point.clone()).collect()
    }

    /// Continues after errors and returns them.
    pub fn unmount(&self) -> Vec<anyhow::Error> {
        let unmount = |tree: &PathBuf| match isolate(tree) {
            Ok(()) => unmount_matching(|point| point.starts_with(tree)),
            Err(error) => vec![error],
        };
        self.trees.iter().flat_map(unmount).collect()
    }
}

/// Stops mount propagation in a tree. A recursive bind shares its submounts with its source, where they would otherwise
/// be unmounted too. Mounts without submounts are not touched, because their file server may be down.
fn isolate(tree: &Path) -> anyhow::Result<()> {
    let points: Vec<PathBuf> = mount_points()?.into_iter().filter(|point| point.starts_with(tree)).collect();
    let has_submounts = |point: &&PathBuf| points.iter().any(|other| other != *point && other.starts_with(point));
    // A mount that a later one covers cannot be reached.
    let mut parents = points.iter().filter(has_submounts).filter(|point| raftsman_sys::is_mount_point(point));
    parents.try_for_each(|point| raftsman_sys::make_private(point))?;

    Ok(())
}

/// Whether `dir` is a mount point, and every mount there shows the same directory as the mount beneath it.
fn is_self_bind(table: &[Mount], dir: &Path) -> bool {
    let mut at_dir = table.iter().filter(|mount| mount.point.as_path() == dir).peekable();
    at_dir.peek().is_some() && at_dir.all(|mount| table.iter().any(|parent| repeats(mount, parent)))
}

fn repeats(mount: &Mount, parent: &Mount) -> bool {
    let is_on_parent = mount.parent == parent.id && mount.id != parent.id && mount.device == parent.device;
    is_on_parent && mount.point.strip_prefix(&parent.point).is_ok_and(|rest| parent.root.join(rest) == mount.root)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_and_other_binds_are_not_self_binds() {
        let table = "1 1 8:1 / / rw\n2 1 8:2 /@var /var rw\n3 2 8:2 /@var/a\\040b /var/a\\040b rw\n\
                     4 2 8:3 / /var/disk rw\n5 2 8:2 /@var/elsewhere /var/bound rw\n6 4 8:3 / /var/disk rw";
        let table = Mount::parse_table(table.as_bytes());

        assert!(is_self_bind(&table, Path::new("/var/a b")));
        for dir in ["/", "/var", "/var/disk", "/var/bound", "/var/plain"] {
            assert!(!is_self_bind(&table, Path::new(dir)), "{dir}");
        }
    }
}
