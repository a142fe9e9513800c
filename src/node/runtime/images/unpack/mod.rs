//! Unpacks a layer tar into a directory that overlayfs can stack (OCI image-spec, "Image Layer Filesystem Changeset").
//!
//! No entry can escape the directory: every parent is resolved as if the layer were the root file system.

use crate::images::merged::{self, OPAQUE_XATTR, is_whiteout};
use crate::images::tar_reader::{Entry, TarReader, invalid};
use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, utimensat};
use nix::sys::statvfs::fstatvfs;
use nix::sys::time::TimeSpec;
use raftsman_sys as sys;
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
/// Beyond this memory for directory times, they are set early. A directory that gets further entries then loses its time.
const MAX_DEFERRED_BYTES: usize = 16 << 20;

/// Unpacks a tar stream into `target`, an empty directory. `lower_layers` are the unpacked layers beneath it, nearest
/// first. A parent directory without its own entry takes its owner and mode from them. `charge` may refuse the bytes that
/// are about to be written.
pub(crate) fn unpack(
    stream: impl Read,
    target: &Path,
    lower_layers: &[PathBuf],
    charge: &dyn Fn(u64) -> io::Result<()>,
) -> io::Result<()> {
    let root = File::open(target)?;
    let root_depth = host_depth(&root)?;
    let mut unpacker = Unpacker {
        root,
        root_depth,
        lower_layers,
        charge,
        parent: None,
        directory_times: HashMap::new(),
        deferred_bytes: 0,
        allowance: 0,
    };
    fs::set_permissions(target, fs::Permissions::from_mode(0o755))?;
    let mut archive = TarReader::new(stream);
    while let Some(entry) = archive.next_entry()? {
        unpacker
            .entry(&entry, &mut archive)
            .map_err(|error| io::Error::new(error.kind(), format!("layer entry {:?}: {error}", entry.path)))?;

        if unpacker.deferred_bytes > MAX_DEFERRED_BYTES {
            unpacker.set_directory_times()?;
        }
    }
    unpacker.set_directory_times()
}

struct Unpacker<'a> {
    root: File,
    root_depth: usize,
    lower_layers: &'a [PathBuf],
    charge: &'a dyn Fn(u64) -> io::Result<()>,
    parent: Option<(PathBuf, OwnedFd)>,
    directory_times: HashMap<PathBuf, i64>,
    deferred_bytes: usize,
    /// Bytes that may be written before the free space is checked again.
    allowance: u64,
}

/// Components of an open directory's real path.
fn host_depth(directory: &impl AsRawFd) -> io::Result<usize> {
    Ok(fs::read_link(sys::proc_fd_path(directory))?.components().count())
}

fn check_depth(depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH { Err(invalid(format!("is nested in more than {MAX_DEPTH} directories"))) } else { Ok(()) }
}

/// Normalizes an entry path: strips the root and `.`, and resolves `..` without following links.
fn clean(path: &Path) -> io::Result<PathBuf> {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir if clean.pop() => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "escapes the layer"));
            }
        }
    }
    Ok(clean)
}

fn fd_path(fd: &impl AsRawFd, name: &OsStr) -> PathBuf {
    sys::proc_fd_path(fd).join(name)
}

impl Unpacker<'_> {
    fn entry(&mut self, entry: &Entry, archive: &mut TarReader<impl Read>) -> io::Result<()> {
        let path = clean(&entry.path)?;
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return self.root_entry(entry);
        };

        self.reserve(entry.stored.saturating_add(ENTRY_OVERHEAD))?;
        if name.as_bytes() == OPAQUE {
            return sys::set_xattr(&self.destination(parent, OsStr::new("."))?, OPAQUE_XATTR, b"y");
        }

        match name.as_bytes().strip_prefix(WHITEOUT) {
            Some(b"." | b"..") => Err(invalid("is a whiteout that escapes its directory")),
            Some(hidden) if hidden.is_empty() || hidden.starts_with(WHITEOUT) => Ok(()),
            Some(hidden) => whiteout(&self.destination(parent, OsStr::from_bytes(hidden))?),
            None => {
                let dest = self.destination(parent, name)?;
                self.create_entry(entry, archive, &path, &dest)
            }
        }
    }

    /// Fails before a layer fills the disk that running pods need.
    fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        (self.charge)(bytes)?;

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
        let dest = fd_path(&self.root, OsStr::new("."));
        lchown(&dest, Some(entry.uid), Some(entry.gid))?;
        fs::set_permissions(&dest, fs::Permissions::from_mode(entry.mode))
    }

    fn create_entry(
        &mut self,
        entry: &Entry,
        archive: &mut TarReader<impl Read>,
        path: &Path,
        dest: &Path,
    ) -> io::Result<()> {
        let is_directory = entry.kind == EntryType::Directory;
        let existing = fs::symlink_metadata(dest).ok();
        let merges = is_directory && existing.as_ref().is_some_and(fs::Metadata::is_dir);
        if existing.is_some() && !merges {
            sys::remove_tree(dest)?;
        }

        let link = || entry.link.as_deref().ok_or_else(|| invalid("link without target"));
        match entry.kind {
            EntryType::Directory => {
                if !merges {
                    fs::create_dir(dest)?;
                }
                if existing.as_ref().is_some_and(is_whiteout) {
                    sys::set_xattr(dest, OPAQUE_XATTR, b"y")?;
                }
                self.directory_times.insert(path.to_owned(), entry.mtime);
                self.deferred_bytes += path.as_os_str().len() + size_of::<(PathBuf, i64)>();
            }
            EntryType::Regular => archive.extract(entry, &mut File::create_new(dest)?)?,
            EntryType::Symlink => symlink(link()?, dest)?,
            EntryType::Link => return self.hard_link(link()?, dest),
            EntryType::Char => mknod(dest, SFlag::S_IFCHR, Mode::empty(), entry.device)?,
            EntryType::Block => mknod(dest, SFlag::S_IFBLK, Mode::empty(), entry.device)?,
            EntryType::Fifo => mknod(dest, SFlag::S_IFIFO, Mode::empty(), 0)?,
            other => {
                return Err(io::Error::new(io::ErrorKind::Unsupported, format!("unknown kind {other:?}")));
            }
        }

        lchown(dest, Some(entry.uid), Some(entry.gid))?;
        if entry.kind != EntryType::Symlink {
            // After the owner: chown clears set-user-id.
            fs::set_permissions(dest, fs::Permissions::from_mode(entry.mode))?;
        }

        // `trusted.` attributes control overlayfs and host services, so images must not set them.
        for (name, value) in entry.xattrs.iter().filter(|(name, _)| !name.starts_with(b"trusted.")) {
            if let Err(error) = sys::set_xattr(dest, &String::from_utf8_lossy(name), value)
                && name == b"security.capability"
            {
                return Err(error);
            }
        }

        if !is_directory {
            set_mtime(dest, entry.mtime)?;
        }
        Ok(())
    }

    fn hard_link(&mut self, target: &Path, dest: &Path) -> io::Result<()> {
        let target = clean(target)?;
        let (Some(name), Some(parent)) = (target.file_name(), target.parent()) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "hard link to the root"));
        };
        let flags = libc::O_PATH | libc::O_DIRECTORY;
        let directory = sys::open_in_root(&self.root, parent, flags)?;
        fs::hard_link(fd_path(&directory, name), dest)
    }

    /// The host path at which to create `name` in the directory `parent`.
    fn destination(&mut self, parent: &Path, name: &OsStr) -> io::Result<PathBuf> {
        if self.parent.as_ref().is_none_or(|(open, _)| open != parent) {
            check_depth(parent.components().count())?;
            let opened = self.open_directory(parent)?;
            // Symlinks can make the real path deeper than the entry name.
            check_depth(host_depth(&opened)?.saturating_sub(self.root_depth))?;
            self.parent = Some((parent.to_owned(), opened));
        }
        match &self.parent {
            Some((_, directory)) => Ok(fd_path(directory, name)),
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
        let parent = self.open_directory(path.parent().unwrap_or(Path::new("")))?;
        let dest = fd_path(&parent, &name);
        self.reserve(ENTRY_OVERHEAD)?;
        fs::create_dir(&dest)?;

        let lower =
            merged::resolve(self.lower_layers, path).ok().filter(|resolved| resolved.path == Path::new("/").join(path));
        if let Some((_, template)) = lower.and_then(|resolved| resolved.file).filter(|(_, metadata)| metadata.is_dir())
        {
            lchown(&dest, Some(template.uid()), Some(template.gid()))?;
            fs::set_permissions(&dest, fs::Permissions::from_mode(template.mode() & 0o7777))?;
        }

        sys::open_in_root(&self.root, path, flags)
    }

    fn set_directory_times(&mut self) -> io::Result<()> {
        self.deferred_bytes = 0;

        for (path, mtime) in &std::mem::take(&mut self.directory_times) {
            // A directory may have been replaced since.
            if let Ok(directory) = sys::open_in_root(&self.root, path, libc::O_PATH | libc::O_DIRECTORY) {
                set_mtime(&fd_path(&directory, OsStr::new(".")), *mtime)?;
            }
        }
        Ok(())
    }
}

/// Hides the lower layers' entry at `dest`. An entry of this layer is kept (image-spec, "Whiteouts").
fn whiteout(dest: &Path) -> io::Result<()> {
    match fs::symlink_metadata(dest) {
        Ok(metadata) if metadata.is_dir() => sys::set_xattr(dest, OPAQUE_XATTR, b"y"),
        Ok(_) => Ok(()),
        Err(_) => Ok(mknod(dest, SFlag::S_IFCHR, Mode::empty(), 0)?),
    }
}

fn set_mtime(dest: &Path, seconds: i64) -> io::Result<()> {
    let time = TimeSpec::new(seconds, 0);
    utimensat(AT_FDCWD, dest, &time, &time, UtimensatFlags::NoFollowSymlink)?;
    Ok(())
}

#[cfg(test)]
mod tests;
