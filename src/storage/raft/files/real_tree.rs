//! [`Tree`] on the real file system.

use super::real::{path_error, sync};
use super::{Files, RealFiles, Tree};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug)]
pub struct RealTree {
    root: PathBuf,
}

impl RealTree {
    /// Opens a data directory, creating it durably if it is absent.
    ///
    /// # Errors
    ///
    /// The path cannot be created or is not a directory.
    pub fn open(root: &Path) -> io::Result<Self> {
        RealFiles::open(root)?;
        Ok(Self { root: root.to_owned() })
    }

    fn path_of(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.root.clone() } else { self.root.join(name) }
    }
}

impl Tree for RealTree {
    fn display_path(&self) -> String {
        self.root.display().to_string()
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Files>> {
        Ok(Arc::new(RealFiles::open(&self.path_of(name))?))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        let path = self.path_of(name);
        path.try_exists().map_err(|error| path_error(&path, "stat", &error))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let path = self.path_of(from);
        fs::rename(&path, self.path_of(to)).map_err(|error| path_error(&path, "rename", &error))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path_of(name);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(path_error(&path, "remove", &error)),
            _ => Ok(()),
        }
    }

    fn link(&self, file: &str, from: &str, to: &str) -> io::Result<()> {
        let path = self.path_of(from).join(file);
        fs::hard_link(&path, self.path_of(to).join(file)).map_err(|error| path_error(&path, "link", &error))
    }

    fn total_bytes(&self, name: &str) -> io::Result<u64> {
        bytes_in(&self.path_of(name))
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        sync(&self.path_of(name))
    }
}

fn bytes_in(directory: &Path) -> io::Result<u64> {
    let failed = |error: io::Error| path_error(directory, "list", &error);
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        entries => entries.map_err(failed)?,
    };

    let mut bytes = 0;
    for entry in entries {
        let entry = entry.map_err(failed)?;
        match entry.metadata() {
            Ok(data) if data.is_dir() => bytes += bytes_in(&entry.path())?,
            Ok(data) => bytes += data.len(),
            // Removed meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error)),
        }
    }

    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_made_moved_and_removed_and_files_linked() {
        let directory = tempfile::tempdir().unwrap();
        let tree = RealTree::open(&directory.path().join("data")).unwrap();
        let file = tree.directory("snapshots/7").unwrap().create("x").unwrap();
        file.write_at(b"hello", 0).unwrap();

        tree.directory("fresh").unwrap();
        tree.link("x", "snapshots/7", "fresh").unwrap();
        tree.rename("fresh", "state").unwrap();
        tree.sync("").unwrap();

        tree.remove("snapshots").unwrap();
        tree.remove("snapshots").unwrap();
        assert!(!tree.exists("snapshots").unwrap());
        assert!(!tree.exists("fresh").unwrap());

        tree.directory("snapshots/8").unwrap().create("y").unwrap().write_at(b"abc", 0).unwrap();
        assert_eq!(["state", "snapshots", "absent"].map(|name| tree.total_bytes(name).unwrap()), [5, 3, 0]);

        let mut content = [0; 5];
        tree.directory("state").unwrap().open("x").unwrap().read_at(&mut content, 0).unwrap();
        assert_eq!(&content, b"hello");

        let absent = tree.link("x", "snapshots/7", "state").unwrap_err();
        assert_eq!(absent.kind(), io::ErrorKind::NotFound);
    }
}
