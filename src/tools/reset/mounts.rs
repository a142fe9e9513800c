//! Unmounts what pods and the agent have mounted, and nothing of the administrator's.

use raftsman_cli::machine::{mount_points, real_path, unmount_matching};
use std::path::{Path, PathBuf};

/// The mounts of a node.
#[derive(Debug, Default)]
pub struct Mounts {
    /// Everything at or below these paths is unmounted.
    trees: Vec<PathBuf>,
}

impl Mounts {
    /// Adds all mounts below `dir`. A mount at `dir` itself is added only if it is the agent's bind of the directory onto
    /// itself, and not a disk.
    pub fn add_below(&mut self, dir: &Path) {
        let dir = real_path(dir);
        if is_self_bind(&dir) {
            self.trees.push(dir);
        } else {
            self.trees.extend(mount_points().into_iter().filter(|point| point.starts_with(&dir) && *point != dir));
        }
    }

    /// Adds the agent's bind of `dir` onto itself, unless that would also unmount something that was not added.
    pub fn add_self_bind(&mut self, dir: &Path) {
        if is_self_bind(dir) && !self.remaining().iter().any(|point| point.starts_with(dir) && point != dir) {
            self.trees.push(dir.to_owned());
        }
    }

    fn contains(&self, point: &Path) -> bool {
        self.trees.iter().any(|tree| point.starts_with(tree))
    }

    pub fn count(&self) -> usize {
        mount_points().iter().filter(|point| self.contains(point)).count()
    }

    /// The mount points that are not the node's.
    pub fn remaining(&self) -> Vec<PathBuf> {
        mount_points().into_iter().filter(|point| !self.contains(point)).collect()
    }

    /// Continues after errors and returns them.
    pub fn unmount(&self) -> Vec<anyhow::Error> {
        let unmount = |tree: &PathBuf| match isolate(tree) {
            Ok(()) => unmount_matching(|point| point.starts_with(tree)),
            Err(error) => vec![error.into()],
        };
        self.trees.iter().flat_map(unmount).collect()
    }
}

/// Stops mount propagation in a tree. A recursive bind shares its submounts with its source, where they would otherwise
/// be unmounted too. Mounts without submounts are not touched, because their file server may be down.
fn isolate(tree: &Path) -> std::io::Result<()> {
    let points: Vec<PathBuf> = mount_points().into_iter().filter(|point| point.starts_with(tree)).collect();
    let has_submounts = |point: &&PathBuf| points.iter().any(|other| other != *point && other.starts_with(point));
    // A mount that a later one covers cannot be reached.
    let mut parents = points.iter().filter(has_submounts).filter(|point| raftsman_sys::is_mount_point(point));
    parents.try_for_each(|point| raftsman_sys::make_private(point))
}

fn is_self_bind(dir: &Path) -> bool {
    is_self_bind_in(&std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default(), dir)
}

/// Whether `dir` is a mount point, and every mount there shows the same directory as the mount beneath it.
fn is_self_bind_in(mountinfo: &str, dir: &Path) -> bool {
    let escaped = dir.to_string_lossy().replace('\\', "\\134").replace(' ', "\\040").replace('\t', "\\011");
    let table: Vec<Mount<'_>> = mountinfo.lines().filter_map(Mount::parse).collect();
    let mut at_dir = table.iter().filter(|mount| mount.point == Path::new(&escaped)).peekable();
    at_dir.peek().is_some() && at_dir.all(|mount| table.iter().any(|parent| mount.repeats(parent)))
}

/// A line of mountinfo; see proc_pid_mountinfo(5).
struct Mount<'a> {
    id: &'a str,
    parent: &'a str,
    device: &'a str,
    root: &'a Path,
    point: &'a Path,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(' ');
        let id = fields.next()?;
        let parent = fields.next()?;
        let device = fields.next()?;
        Some(Self { id, parent, device, root: Path::new(fields.next()?), point: Path::new(fields.next()?) })
    }

    fn repeats(&self, parent: &Self) -> bool {
        let is_on_parent = self.parent == parent.id && self.id != parent.id && self.device == parent.device;
        is_on_parent && self.point.strip_prefix(parent.point).is_ok_and(|rest| parent.root.join(rest) == self.root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_and_other_binds_are_not_self_binds() {
        let table = "1 1 8:1 / / rw\n2 1 8:2 /@var /var rw\n3 2 8:2 /@var/a\\040b /var/a\\040b rw\n\
                     4 2 8:3 / /var/disk rw\n5 2 8:2 /@var/elsewhere /var/bound rw\n6 4 8:3 / /var/disk rw";
        assert!(is_self_bind_in(table, Path::new("/var/a b")));
        for dir in ["/", "/var", "/var/disk", "/var/bound", "/var/plain"] {
            assert!(!is_self_bind_in(table, Path::new(dir)), "{dir}");
        }
    }
}
