//! Lists a tree that pods may be changing: depth first, each directory before its content, in the order of [`Path`].

use crate::attributes::Attributes;
use crate::entry::{Entry, Kind, at};
use raftsman_sys::proc_fd_path;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::collections::{HashMap, hash_map};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The directory that `mkfs` leaves in a new file system. While it is empty, it is not part of the data.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

pub(crate) struct Visited {
    pub entry: Entry,
    pub metadata: Metadata,
    /// Open if the entry is a [`Kind::File`].
    pub file: Option<File>,
}

/// A directory whose content is being listed.
struct Level {
    directory: File,
    path: PathBuf,
    /// In reverse order.
    names: Vec<OsString>,
}

pub(crate) struct Walk {
    /// The root, until it has been yielded.
    root: Option<Visited>,
    levels: Vec<Level>,
    /// The first path of each file that has several, by device and inode.
    first_paths: HashMap<(u64, u64), PathBuf>,
    /// The number of files that were removed or replaced between being listed and being opened.
    pub vanished: u64,
}

fn names_in(directory: &Path) -> io::Result<Vec<OsString>> {
    let mut names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable_by(|left, right| right.cmp(left));
    Ok(names)
}

/// The names in a volume's root that are data, in reverse order.
pub(crate) fn root_names(root: &File) -> io::Result<Vec<OsString>> {
    let is_unused = match open(root, OsStr::new(LOST_AND_FOUND), OFlags::DIRECTORY) {
        Ok(directory) => fs::read_dir(proc_fd_path(&directory))?.next().is_none(),
        // Only root may look into it.
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    };

    let mut names = names_in(&proc_fd_path(root))?;
    names.retain(|name| !(is_unused && name == LOST_AND_FOUND));
    Ok(names)
}

/// The first name in a volume, or `None` if it holds no data.
///
/// # Errors
/// The directory cannot be read.
pub fn first_name(root: &Path) -> io::Result<Option<OsString>> {
    Ok(root_names(&File::open(root)?)?.pop())
}

/// Whether a walk skips `lost+found` without knowing that it is empty.
///
/// # Errors
/// The volume's root cannot be opened.
pub fn has_unreadable_lost_and_found(root: &Path) -> io::Result<bool> {
    let opened = open(&File::open(root)?, OsStr::new(LOST_AND_FOUND), OFlags::DIRECTORY);
    Ok(opened.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied))
}

/// Does not block if a pod has just put a FIFO in the file's place.
fn open(directory: &File, name: &OsStr, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(directory, name, flags, Mode::empty())?.into())
}

fn has_vanished(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::LOOP | Errno::NOTDIR | Errno::STALE))
}

impl Walk {
    pub fn new(root: &Path) -> io::Result<Self> {
        let directory = File::open(root)?;
        let metadata = directory.metadata()?;
        let attributes = Attributes::read(&proc_fd_path(&directory).join("."), &metadata)?;
        let entry = Entry { path: PathBuf::new(), kind: Kind::Directory, attributes };

        Ok(Self {
            root: Some(Visited { entry, metadata, file: None }),
            levels: vec![Level { names: root_names(&directory)?, directory, path: PathBuf::new() }],
            first_paths: HashMap::new(),
            vanished: 0,
        })
    }

    pub fn next_entry(&mut self) -> io::Result<Option<Visited>> {
        if let Some(root) = self.root.take() {
            return Ok(Some(root));
        }

        while let Some(level) = self.levels.last_mut() {
            let Some(name) = level.names.pop() else {
                self.levels.pop();
                continue;
            };

            let path = level.path.join(&name);
            match visit(&level.directory, &name, &path) {
                Ok(Some((visited, content))) => {
                    self.levels.extend(content);
                    return Ok(Some(self.resolve_hard_link(visited)));
                }
                Ok(None) => {}
                Err(error) if has_vanished(&error) => self.vanished += 1,
                Err(error) => return Err(at(&path)(error)),
            }
        }

        Ok(None)
    }

    fn resolve_hard_link(&mut self, mut visited: Visited) -> Visited {
        let Visited { entry, metadata, file } = &mut visited;
        if metadata.is_dir() || metadata.nlink() < 2 {
            return visited;
        }

        match self.first_paths.entry((metadata.dev(), metadata.ino())) {
            hash_map::Entry::Vacant(slot) => {
                slot.insert(entry.path.clone());
            }
            hash_map::Entry::Occupied(first) => {
                entry.kind = Kind::HardLink(first.get().clone());
                *file = None;
            }
        }
        visited
    }
}

/// Describes one name, and lists it if it is a directory. `None` for a socket, which only its server can create.
fn visit(directory: &File, name: &OsStr, path: &Path) -> io::Result<Option<(Visited, Option<Level>)>> {
    let location = proc_fd_path(directory).join(name);
    let mut metadata = fs::symlink_metadata(&location)?;
    let mut file = None;
    let mut content = None;

    let kind = match metadata.file_type() {
        kind if kind.is_dir() => {
            let directory = open(directory, name, OFlags::DIRECTORY)?;
            content = Some(Level { names: names_in(&proc_fd_path(&directory))?, directory, path: path.to_owned() });
            Kind::Directory
        }
        kind if kind.is_file() => {
            metadata = file.insert(open(directory, name, OFlags::empty())?).metadata()?;
            if !metadata.is_file() {
                return Err(Errno::NOENT.into());
            }
            Kind::File { size: metadata.len() }
        }
        kind if kind.is_symlink() => match fs::read_link(&location) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Err(Errno::NOENT.into()),
            target => Kind::Symlink(target?),
        },
        kind if kind.is_fifo() => Kind::Fifo,
        kind if kind.is_char_device() => Kind::CharacterDevice(metadata.rdev()),
        kind if kind.is_block_device() => Kind::BlockDevice(metadata.rdev()),
        _ => return Ok(None),
    };

    let entry = Entry { path: path.to_owned(), kind, attributes: Attributes::read(&location, &metadata)? };
    Ok(Some((Visited { entry, metadata, file }, content)))
}
