//! Removes untrusted directory trees, created by a container or an image.

use super::fsctl::{openat2, proc_fd_path};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A directory that is being emptied.
struct Level {
    name: OsString,
    parent_inode: u64,
    subdirectories: Vec<OsString>,
}

/// Removes a file or a directory tree. Unlike [`fs::remove_dir_all`] it needs constant stack and descriptors at any depth, and
/// it fails at a mount point instead of emptying the mounted volume.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::other(format!("{} cannot be removed", path.display())));
    };
    if !fs::symlink_metadata(path)?.is_dir() {
        return fs::remove_file(path);
    }

    let mut current = File::open(parent)?;
    let mut levels = vec![descend(&mut current, name.to_owned())?];
    while let Some(level) = levels.last_mut() {
        if let Some(name) = level.subdirectories.pop() {
            levels.push(descend(&mut current, name)?);
            continue;
        }

        current = open(&current, OsStr::new(".."))?;
        if current.metadata()?.ino() != level.parent_inode {
            return Err(io::Error::other(format!("{} changed while it was being removed", path.display())));
        }

        fs::remove_dir(proc_fd_path(&current).join(&level.name))?;
        levels.pop();
    }

    Ok(())
}

/// Enters the subdirectory `name` and removes all its entries except directories.
fn descend(current: &mut File, name: OsString) -> io::Result<Level> {
    let parent_inode = current.metadata()?.ino();
    *current = open(current, &name)?;

    let mut subdirectories = Vec::new();
    for entry in fs::read_dir(proc_fd_path(current))? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            subdirectories.push(entry.file_name());
        } else {
            fs::remove_file(entry.path())?;
        }
    }

    Ok(Level { name, parent_inode, subdirectories })
}

fn open(directory: &File, name: &OsStr) -> io::Result<File> {
    let restrictions = libc::RESOLVE_NO_XDEV | libc::RESOLVE_NO_SYMLINKS;
    match openat2(directory, Path::new(name), libc::O_PATH | libc::O_DIRECTORY, restrictions) {
        Err(error) if error.raw_os_error() == Some(libc::EXDEV) => {
            Err(io::Error::new(io::ErrorKind::ResourceBusy, format!("directory {name:?} is still a mount point")))
        }
        opened => opened.map(File::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate as sys;

    #[test]
    fn removes_deep_tree_with_small_stack() {
        let dir = tempfile::tempdir().unwrap();
        let mut current = File::open(dir.path()).unwrap();
        for _ in 0..3000 {
            fs::create_dir(proc_fd_path(&current).join("d")).unwrap();
            current = open(&current, OsStr::new("d")).unwrap();
        }
        drop(current);
        let top = dir.path().join("d");
        let small = std::thread::Builder::new().stack_size(64 << 10);
        small.spawn(move || remove_tree(&top)).unwrap().join().unwrap().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn mounted_and_linked_volumes_keep_their_files() {
        let dir = tempfile::tempdir().unwrap();
        let pod = dir.path().join("pod");
        let volume = dir.path().join("volume");
        fs::create_dir_all(pod.join("mounted")).unwrap();
        fs::create_dir(&volume).unwrap();
        fs::write(volume.join("data"), "").unwrap();
        std::os::unix::fs::symlink(&volume, pod.join("linked")).unwrap();
        sys::bind_fd(&File::open(&volume).unwrap().into(), &pod.join("mounted")).unwrap();

        let result = remove_tree(&pod);
        sys::detach(&pod.join("mounted")).unwrap();
        assert!(result.unwrap_err().to_string().contains("still a mount point"));

        remove_tree(&pod).unwrap();
        assert!(!pod.exists() && volume.join("data").exists());
    }
}
