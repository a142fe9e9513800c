//! Lists and unmounts the mounts below a directory.

use anyhow::anyhow;
use nix::mount::{MntFlags, umount2};
use raftsman_sys::Mount;
use std::path::{Path, PathBuf};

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
}
