//! One layer's tar into a directory that overlayfs can stack (OCI image-spec, "Image Layer Filesystem Changeset").
//!
//! Nothing leads out of the directory: every parent is opened as if the layer were the root file system.

use crate::images::merged::{self, OPAQUE_XATTR, is_whiteout};
use crate::images::tar_reader::{Entry, TarReader, invalid};
use crate::sys;
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, utimensat};
use nix::sys::statvfs::fstatvfs;
use nix::sys::time::TimeSpec;
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};
use tar::EntryType;

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
/// Deepest directory of a layer. Code that walks layers recurses.
const MAX_DEPTH: usize = 256;
/// Unpacking leaves one percent of the disk free, or this many bytes if that is less.
const MAX_RESERVE: u64 = 1 << 30;
/// Bytes written between two checks of the free space.
const SPACE_CHECK_INTERVAL: u64 = 16 << 20;
/// Bytes charged for an entry besides its content.
const ENTRY_OVERHEAD: u64 = 4096;

/// Unpacks a tar stream into `target`, an empty directory. `below` are the unpacked layers under it, nearest first: a
/// directory that this layer only implies takes its owner and mode from there.
pub(crate) fn unpack(stream: impl Read, target: &Path, below: &[PathBuf]) -> io::Result<()> {
    let root = File::open(target)?;
    let root_depth = host_depth(&root)?;
    let mut unpacker =
        Unpacker { root, root_depth, below, parent: None, directory_times: HashMap::new(), allowance: 0 };
    fs::set_permissions(target, fs::Permissions::from_mode(0o755))?;
    let mut archive = TarReader::new(stream);
    while let Some(entry) = archive.next()? {
        unpacker
            .entry(&entry, &mut archive)
            .map_err(|error| io::Error::new(error.kind(), format!("layer entry {:?}: {error}", entry.path)))?;
    }
    unpacker.finish()
}

struct Unpacker<'a> {
    root: File,
    root_depth: usize,
    below: &'a [PathBuf],
    parent: Option<(PathBuf, OwnedFd)>,
    directory_times: HashMap<PathBuf, i64>,
    /// Bytes that may be written before the free space is checked again.
    allowance: u64,
}

/// Components of an open directory's real path.
fn host_depth(directory: &impl AsRawFd) -> io::Result<usize> {
    Ok(fs::read_link(sys::by_descriptor(directory))?.components().count())
}

fn check_depth(depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH { Err(invalid(format!("is nested in more than {MAX_DEPTH} directories"))) } else { Ok(()) }
}

/// The path inside the layer: no root, no `.`; `..` is refused.
fn clean(path: &Path) -> io::Result<PathBuf> {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "leads out of the layer"));
            }
        }
    }
    Ok(clean)
}

fn through(fd: &impl AsRawFd, name: &OsStr) -> PathBuf {
    sys::by_descriptor(fd).join(name)
}

impl Unpacker<'_> {
    fn entry(&mut self, entry: &Entry, archive: &mut TarReader<impl Read>) -> io::Result<()> {
        let path = clean(&entry.path)?;
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return self.root_entry(entry);
        };
        self.reserve(entry.stored.saturating_add(ENTRY_OVERHEAD))?;
        if name.as_bytes() == OPAQUE {
            return sys::set_xattr(&self.place(parent, OsStr::new("."))?, OPAQUE_XATTR, b"y");
        }
        match name.as_bytes().strip_prefix(WHITEOUT) {
            Some(b"." | b"..") => Err(invalid("is a whiteout that leads out of its directory")),
            Some(hidden) if hidden.is_empty() || hidden.starts_with(WHITEOUT) => Ok(()),
            Some(hidden) => whiteout(&self.place(parent, OsStr::from_bytes(hidden))?),
            None => {
                let place = self.place(parent, name)?;
                self.make(entry, archive, &path, &place)
            }
        }
    }

    /// Fails before a layer fills the disk that running pods need.
    fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        if bytes > self.allowance {
            let disk = fstatvfs(&self.root)?;
            let size = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
            let free = size(disk.blocks_available()).saturating_sub((size(disk.blocks()) / 100).min(MAX_RESERVE));
            // Some file systems report no size at all.
            if bytes > free && disk.blocks() > 0 {
                let message = format!("needs {bytes} bytes, but the image disk has {free} to spare: free some space");
                return Err(io::Error::new(io::ErrorKind::StorageFull, message));
            }
            self.allowance = free.min(SPACE_CHECK_INTERVAL).max(bytes);
        }
        self.allowance -= bytes;
        Ok(())
    }

    fn root_entry(&self, entry: &Entry) -> io::Result<()> {
        let place = through(&self.root, OsStr::new("."));
        lchown(&place, Some(entry.uid), Some(entry.gid))?;
        fs::set_permissions(&place, fs::Permissions::from_mode(entry.mode))
    }

    fn make(&mut self, entry: &Entry, archive: &mut TarReader<impl Read>, path: &Path, place: &Path) -> io::Result<()> {
        let is_directory = entry.kind == EntryType::Directory;
        let existing = fs::symlink_metadata(place).ok();
        let merges = is_directory && existing.as_ref().is_some_and(fs::Metadata::is_dir);
        if existing.is_some() && !merges {
            sys::remove_tree(place)?;
        }
        let link = || entry.link.as_deref().ok_or_else(|| invalid("link without target"));
        match entry.kind {
            EntryType::Directory => {
                if !merges {
                    fs::create_dir(place)?;
                }
                if existing.as_ref().is_some_and(is_whiteout) {
                    sys::set_xattr(place, OPAQUE_XATTR, b"y")?;
                }
                self.directory_times.insert(path.to_owned(), entry.mtime);
            }
            EntryType::Regular => archive.extract(entry, &mut File::create_new(place)?)?,
            EntryType::Symlink => symlink(link()?, place)?,
            EntryType::Link => return self.hard_link(link()?, place),
            EntryType::Char => mknod(place, SFlag::S_IFCHR, Mode::empty(), entry.device)?,
            EntryType::Block => mknod(place, SFlag::S_IFBLK, Mode::empty(), entry.device)?,
            EntryType::Fifo => mknod(place, SFlag::S_IFIFO, Mode::empty(), 0)?,
            other => {
                return Err(io::Error::new(io::ErrorKind::Unsupported, format!("unknown kind {other:?}")));
            }
        }
        lchown(place, Some(entry.uid), Some(entry.gid))?;
        if entry.kind != EntryType::Symlink {
            // After the owner: chown clears set-user-id.
            fs::set_permissions(place, fs::Permissions::from_mode(entry.mode))?;
        }
        // `trusted.` attributes steer overlayfs and host services, in which an image has no say.
        for (name, value) in entry.xattrs.iter().filter(|(name, _)| !name.starts_with("trusted.")) {
            if let Err(error) = sys::set_xattr(place, name, value)
                && name == "security.capability"
            {
                return Err(error);
            }
        }
        if !is_directory {
            set_mtime(place, entry.mtime)?;
        }
        Ok(())
    }

    fn hard_link(&mut self, target: &Path, place: &Path) -> io::Result<()> {
        let target = clean(target)?;
        let (Some(name), Some(parent)) = (target.file_name(), target.parent()) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "hard link to the root"));
        };
        let flags = libc::O_PATH | libc::O_DIRECTORY;
        let directory = sys::open_in_root(&self.root, parent, flags)?;
        fs::hard_link(through(&directory, name), place)
    }

    /// Where `name` in the directory `parent` is to be made.
    fn place(&mut self, parent: &Path, name: &OsStr) -> io::Result<PathBuf> {
        if self.parent.as_ref().is_none_or(|(open, _)| open != parent) {
            check_depth(parent.components().count())?;
            let opened = self.open_directory(parent)?;
            // Links on the way can lead deeper than the name says.
            check_depth(host_depth(&opened)?.saturating_sub(self.root_depth))?;
            self.parent = Some((parent.to_owned(), opened));
        }
        match &self.parent {
            Some((_, directory)) => Ok(through(directory, name)),
            None => Err(io::Error::other("no parent")),
        }
    }

    fn open_directory(&mut self, path: &Path) -> io::Result<OwnedFd> {
        let flags = libc::O_PATH | libc::O_DIRECTORY;
        match sys::open_in_root(&self.root, path, flags) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => return opened,
        }
        let name: OsString = path.file_name().map(OsStr::to_owned).unwrap_or_default();
        let above = self.open_directory(path.parent().unwrap_or(Path::new("")))?;
        let place = through(&above, &name);
        fs::create_dir(&place)?;
        let lower = merged::resolve(self.below, path).ok().filter(|found| found.path == Path::new("/").join(path));
        if let Some((_, like)) = lower.and_then(|found| found.file).filter(|(_, metadata)| metadata.is_dir()) {
            lchown(&place, Some(like.uid()), Some(like.gid()))?;
            fs::set_permissions(&place, fs::Permissions::from_mode(like.mode() & 0o7777))?;
        }
        sys::open_in_root(&self.root, path, flags)
    }

    fn finish(self) -> io::Result<()> {
        for (path, mtime) in &self.directory_times {
            // A directory may have been replaced since.
            if let Ok(directory) = sys::open_in_root(&self.root, path, libc::O_PATH | libc::O_DIRECTORY) {
                set_mtime(&through(&directory, OsStr::new(".")), *mtime)?;
            }
        }
        Ok(())
    }
}

/// Hides what lower layers have at `place`. What this layer has there itself stays (image-spec, "Whiteouts").
fn whiteout(place: &Path) -> io::Result<()> {
    match fs::symlink_metadata(place) {
        Ok(found) if found.is_dir() => sys::set_xattr(place, OPAQUE_XATTR, b"y"),
        Ok(_) => Ok(()),
        Err(_) => Ok(mknod(place, SFlag::S_IFCHR, Mode::empty(), 0)?),
    }
}

fn set_mtime(place: &Path, seconds: i64) -> io::Result<()> {
    let time = TimeSpec::new(seconds, 0);
    utimensat(None, place, &time, &time, UtimensatFlags::NoFollowSymlink)?;
    Ok(())
}

#[cfg(test)]
#[path = "unpack_tests.rs"]
mod tests;
