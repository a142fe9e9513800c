//! Lists and unmounts the mounts below a directory.

use anyhow::{Context, anyhow};
use nix::mount::{MntFlags, umount2};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

const MOUNTINFO: &str = "/proc/self/mountinfo";

/// A line of mountinfo; see proc_pid_mountinfo(5).
#[derive(Debug)]
pub struct Mount {
    pub id: OsString,
    pub parent: OsString,
    pub device: OsString,
    /// The mounted directory, as a path within its file system.
    pub root: PathBuf,
    pub point: PathBuf,
}

impl Mount {
    /// Every mount of this mount namespace, in the order of mounting.
    pub fn all() -> anyhow::Result<Vec<Self>> {
        let mountinfo = std::fs::read(MOUNTINFO).with_context(|| format!("read the mount table {MOUNTINFO}"))?;

        Ok(Self::parse_table(&mountinfo))
    }

    /// Takes bytes, because the kernel writes a path that is not UTF-8 as it is.
    pub fn parse_table(mountinfo: &[u8]) -> Vec<Self> {
        mountinfo.split(|byte| *byte == b'\n').filter_map(Self::parse).collect()
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let mut fields = line.split(|byte| *byte == b' ').map(unescape);

        Some(Self {
            id: fields.next()?,
            parent: fields.next()?,
            device: fields.next()?,
            root: fields.next()?.into(),
            point: fields.next()?.into(),
        })
    }
}

/// Every mount point of this mount namespace, in the order of mounting.
pub fn mount_points() -> anyhow::Result<Vec<PathBuf>> {
    Ok(Mount::all()?.into_iter().map(|mount| mount.point).collect())
}

/// Resolves symlinks, to match [`mount_points`]. Components that do not exist are kept unchanged.
pub fn real_path(path: &Path) -> PathBuf {
    let existing_ancestor =
        path.ancestors().find_map(|ancestor| Some((ancestor, std::fs::canonicalize(ancestor).ok()?)));
    existing_ancestor
        .and_then(|(ancestor, real)| Some(real.join(path.strip_prefix(ancestor).ok()?)))
        // Joining an empty path has added a trailing slash, which is invalid after the name of a file.
        .map_or_else(|| path.to_owned(), |real| real.components().collect())
}

/// Unmounts everything below a directory, newest first. Continues after errors and returns them.
pub fn unmount_below(dir: &Path) -> Vec<anyhow::Error> {
    // If the directory is a symlink to a disk, that mount belongs to the user.
    let is_symlink = dir.is_symlink();
    let dir = real_path(dir);
    unmount_matching(|mount_point| mount_point.starts_with(&dir) && !(is_symlink && mount_point == dir))
}

/// Like [`unmount_below`], for the selected mount points. Does not access them, because their file server may be down.
pub fn unmount_matching(is_selected: impl Fn(&Path) -> bool) -> Vec<anyhow::Error> {
    let mut errors = Vec::new();
    // Repeat, because a covered mount is reachable only once the one above it is gone.
    for _ in 0..8 {
        let below: Vec<PathBuf> = match mount_points() {
            Ok(all) => all.into_iter().filter(|mount_point| is_selected(mount_point)).collect(),
            Err(error) => return vec![error],
        };
        if below.is_empty() {
            return Vec::new();
        }

        errors.clear();
        for mount_point in below.iter().rev() {
            if let Err(error) = umount2(mount_point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
                errors.push(anyhow!("unmount {}: {}", mount_point.display(), error.desc()));
            }
        }
    }

    errors
}

/// mountinfo writes space, tab, newline and backslash in octal.
fn unescape(field: &[u8]) -> OsString {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((&first, after)) = rest.split_first() {
        let octal = after.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        match octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()).filter(|_| first == b'\\') {
            Some(byte) => {
                bytes.push(byte);
                rest = &after[3..];
            }
            None => {
                bytes.push(first);
                rest = after;
            }
        }
    }

    OsString::from_vec(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::mount::{MsFlags, mount};

    #[test]
    fn unmounts_below_symlinked_directory() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("home");
        let link = dir.path().join("link");
        std::fs::create_dir_all(home.join("a")).unwrap();
        std::os::unix::fs::symlink("home", &link).unwrap();

        let none = None::<&str>;
        // The disk that the symlink points to must stay mounted.
        mount(Some(&home), &home, none, MsFlags::MS_BIND, none).unwrap();
        mount(Some(&link.join("a")), &link.join("a"), none, MsFlags::MS_BIND, none).unwrap();
        let mounted = || mount_points().unwrap().contains(&real_path(&link.join("a")));
        assert!(mounted());

        assert!(unmount_below(&link).is_empty());
        assert!(!mounted());
        assert!(mount_points().unwrap().contains(&real_path(&home)));

        assert!(unmount_below(&home).is_empty());
        assert!(!mount_points().unwrap().contains(&real_path(&home)));
        assert_eq!(real_path(&link.join("none/x")), real_path(&home).join("none/x"));
    }

    #[test]
    fn unescapes_mountinfo_paths() {
        assert_eq!(unescape(b"/a\\040b\\134c"), "/a b\\c");
        assert!(mount_points().unwrap().contains(&PathBuf::from("/proc")));
    }

    #[test]
    fn a_path_that_is_not_utf8_is_kept_and_hides_no_other_mount() {
        let table = Mount::parse_table(b"2 1 8:2 / /mnt/caf\xe9 rw\n3 1 8:3 / /srv/data rw\n");
        let points: Vec<&[u8]> = table.iter().map(|mount| mount.point.as_os_str().as_encoded_bytes()).collect();

        assert_eq!(points, [b"/mnt/caf\xe9".as_slice(), b"/srv/data".as_slice()]);
    }
}
