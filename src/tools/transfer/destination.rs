//! Changes a tree by paths that are not trusted.

use crate::attributes::{Attributes, is_superuser};
use crate::entry::Kind;
use raftsman_runtime::tar_reader::invalid;
use raftsman_sys::{proc_fd_path, remove_tree, sync_file_system};
use rustix::fs::{CWD, FileType, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

/// A tree that is being written. A path that contains `..` or leads through a symbolic link is an error.
pub(crate) struct Destination {
    root: File,
    is_superuser: bool,
    /// The directory of the last change, which is usually that of the next one.
    parent: Option<(PathBuf, File)>,
}

/// Splits a path into its directory and its last name.
fn split(path: &Path) -> io::Result<(&Path, &OsStr)> {
    let is_confined = path.components().all(|component| matches!(component, Component::Normal(_)));
    let parts = path.parent().zip(path.file_name()).filter(|_| is_confined);
    parts.ok_or_else(|| invalid("the path does not name a file inside the volume"))
}

fn open_subdirectory(directory: &File, name: &OsStr) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(directory, name, flags, Mode::empty()) {
        Err(Errno::NOTDIR | Errno::LOOP) => {
            Err(invalid(format!("the path leads through {name:?}, which is no directory")))
        }
        opened => Ok(opened?.into()),
    }
}

fn existing(location: &Path) -> io::Result<Option<Metadata>> {
    match fs::symlink_metadata(location) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        metadata => metadata.map(Some),
    }
}

fn make_node(location: &Path, kind: FileType, device: u64) -> io::Result<()> {
    Ok(rustix::fs::mknodat(CWD, location, kind, Mode::RUSR | Mode::WUSR, device)?)
}

impl Destination {
    pub fn new(root: File) -> Self {
        Self { root, is_superuser: is_superuser(), parent: None }
    }

    /// Opens a directory. An archive need not list its directories, so missing ones are created.
    fn open_directory(&self, path: &Path) -> io::Result<File> {
        let mut directory = self.root.try_clone()?;
        for name in path {
            directory = match open_subdirectory(&directory, name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    DirBuilder::new().mode(0o755).create(proc_fd_path(&directory).join(name))?;
                    open_subdirectory(&directory, name)?
                }
                opened => opened?,
            };
        }
        Ok(directory)
    }

    /// Where this process finds the file at `path`, until the next call.
    fn locate(&mut self, path: &Path) -> io::Result<PathBuf> {
        let (parent, name) = split(path)?;
        let directory = match self.parent.take().filter(|(open, _)| open == parent) {
            Some((_, directory)) => directory,
            None => {
                let directory = self.open_directory(parent)?;
                self.make_writable(&proc_fd_path(&directory).join("."))?;
                directory
            }
        };

        let location = proc_fd_path(&directory).join(name);
        self.parent = Some((parent.to_owned(), directory));
        Ok(location)
    }

    /// Lets an ordinary user change a read-only file of its own. The caller sets the final mode afterwards.
    fn make_writable(&self, location: &Path) -> io::Result<()> {
        if self.is_superuser {
            return Ok(());
        }

        let metadata = fs::symlink_metadata(location)?;
        if metadata.mode() & 0o200 != 0 || metadata.uid() != rustix::process::geteuid().as_raw() {
            return Ok(());
        }
        fs::set_permissions(location, Permissions::from_mode(metadata.mode() | 0o200))
    }

    /// Creates a file in place of any other, except that a directory is never replaced. A regular file is returned open.
    pub fn create(&mut self, path: &Path, kind: &Kind) -> io::Result<Option<File>> {
        let location = self.locate(path)?;
        if let Kind::HardLink(first) = kind {
            return self.link(first, &location).map(|()| None);
        }

        match existing(&location)? {
            Some(metadata) if metadata.is_dir() && *kind == Kind::Directory => return Ok(None),
            Some(_) => fs::remove_file(&location)?,
            None => {}
        }

        match kind {
            Kind::File { .. } => {
                return File::options().write(true).create_new(true).mode(0o600).open(location).map(Some);
            }
            Kind::Directory => DirBuilder::new().mode(0o700).create(location)?,
            Kind::Symlink(target) => symlink(target, location)?,
            Kind::Fifo => make_node(&location, FileType::Fifo, 0)?,
            Kind::CharacterDevice(device) => make_node(&location, FileType::CharacterDevice, *device)?,
            Kind::BlockDevice(device) => make_node(&location, FileType::BlockDevice, *device)?,
            Kind::HardLink(_) => {}
        }
        Ok(None)
    }

    fn link(&self, first: &Path, location: &Path) -> io::Result<()> {
        let (parent, name) = split(first)?;
        let directory = self.open_directory(parent)?;
        let original = proc_fd_path(&directory).join(name);
        let inode = fs::symlink_metadata(&original)?.ino();

        match existing(location)? {
            Some(metadata) if metadata.ino() == inode => return Ok(()),
            Some(_) => fs::remove_file(location)?,
            None => {}
        }
        fs::hard_link(original, location)
    }

    /// Opens an existing regular file for writing.
    pub fn open(&mut self, path: &Path) -> io::Result<File> {
        let location = self.locate(path)?;
        if !fs::symlink_metadata(&location)?.is_file() {
            return Err(invalid("not a regular file"));
        }

        self.make_writable(&location)?;
        Ok(rustix::fs::open(location, OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    /// Removes a file, or a directory with its content.
    pub fn remove(&mut self, path: &Path) -> io::Result<()> {
        remove_tree(&self.locate(path)?)
    }

    pub fn set_attributes(&mut self, path: &Path, attributes: &Attributes) -> io::Result<()> {
        if path.as_os_str().is_empty() {
            return if self.is_superuser { attributes.write(&proc_fd_path(&self.root).join(".")) } else { Ok(()) };
        }

        let location = self.locate(path)?;
        self.make_writable(&location)?;
        attributes.write(&location)
    }

    /// Makes all changes durable.
    pub fn sync(&self) -> io::Result<()> {
        sync_file_system(&self.root)
    }
}

/// Closes a written file. A network file system reports a failed write only now, and dropping the file would ignore it.
pub(crate) fn close(file: File) -> io::Result<()> {
    if rustix::fs::fstatfs(&file)?.f_type == rustix::fs::NFS_SUPER_MAGIC { file.sync_data() } else { Ok(()) }
}
