//! Fills an empty volume from an archive.
//!
//! The files go to a staging directory in the volume, and move into its root only once the whole archive has been read. A
//! failed import therefore leaves nothing that a pod could take for its data, and can be repeated.

use super::unescape_name;
use crate::attributes::{Attributes, is_portable};
use crate::destination::{Destination, close};
use crate::entry::{Kind, at};
use crate::walk::{LOST_AND_FOUND, root_names};
use raftsman_runtime::tar_reader::{Entry as TarEntry, TarReader, invalid};
use raftsman_sys::remove_tree;
use rustix::fs::{CWD, FlockOperation, RenameFlags};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use tar::EntryType;

const STAGING: &str = ".raftsman-import";

/// The outcome of a complete import.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// The names of the archive's extended attributes that belong to a host, and were not set.
    pub skipped_xattrs: BTreeSet<String>,
}

/// Unpacks `input` into the volume at `root`, and makes it durable.
///
/// # Errors
/// The volume holds data, the archive is truncated or invalid, an entry reaches outside the volume, or a write fails.
pub fn import(root: &Path, input: &mut dyn Read) -> io::Result<Imported> {
    let volume = File::open(root)?;
    match rustix::fs::flock(&volume, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::WOULDBLOCK) => return Err(io::Error::other("another import is writing to the volume")),
        locked => locked?,
    }
    ensure_empty(&volume)?;

    let staging = root.join(STAGING);
    if fs::symlink_metadata(&staging).is_ok() {
        remove_tree(&staging)?;
    }
    fs::create_dir(&staging)?;

    let mut unpacker = Unpacker {
        destination: Destination::new(File::open(&staging)?),
        directories: BTreeMap::new(),
        outcome: Imported::default(),
    };
    // A pod may have started on the volume in the meantime.
    if let Err(error) = unpacker.unpack(input).and_then(|()| ensure_empty(&volume)) {
        // The next import removes whatever is left.
        let _ = remove_tree(&staging);
        return Err(error);
    }

    publish(&staging, root)?;

    // Adding an entry changes a directory's time, and its mode may forbid adding one. Children come before their parents.
    let mut destination = Destination::new(volume);
    for (path, attributes) in unpacker.directories.iter().rev() {
        destination.set_attributes(path, attributes).map_err(at(path))?;
    }
    destination.sync()?;

    Ok(unpacker.outcome)
}

fn ensure_empty(volume: &File) -> io::Result<()> {
    let Some(name) = root_names(volume)?.into_iter().rfind(|name| name != STAGING) else { return Ok(()) };
    let message = format!("the volume is not empty: it contains {name:?}; import into a new claim");

    Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, message))
}

fn publish(staging: &Path, root: &Path) -> io::Result<()> {
    let names = fs::read_dir(staging)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;

    for name in names {
        let from = staging.join(&name);
        let to = root.join(&name);
        if name == LOST_AND_FOUND && to.is_dir() {
            fs::remove_dir(&to)?;
        }

        let renamed = match rustix::fs::renameat_with(CWD, &from, CWD, &to, RenameFlags::NOREPLACE) {
            // NFS lacks the flag.
            Err(Errno::INVAL) if fs::symlink_metadata(&to).is_err() => fs::rename(&from, &to),
            renamed => renamed.map_err(io::Error::from),
        };
        renamed.map_err(at(Path::new(&name)))?;
    }

    fs::remove_dir(staging)
}

/// Like tar, takes an absolute name as relative to the root. [`Destination`] rejects `..`.
fn relative(path: &Path) -> PathBuf {
    path.components().filter(|component| !matches!(component, Component::RootDir | Component::CurDir)).collect()
}

fn kind_of(entry: &TarEntry) -> io::Result<Kind> {
    let link = || entry.link.as_deref().ok_or_else(|| invalid("the link has no target"));

    Ok(match entry.kind {
        EntryType::Directory => Kind::Directory,
        EntryType::Regular => Kind::File { size: entry.stored },
        EntryType::Symlink => Kind::Symlink(link()?.to_owned()),
        EntryType::Link => Kind::HardLink(relative(link()?)),
        EntryType::Fifo => Kind::Fifo,
        EntryType::Char => Kind::CharacterDevice(entry.device),
        EntryType::Block => Kind::BlockDevice(entry.device),
        other => return Err(invalid(format!("entries of type {:?} are not supported", char::from(other.as_byte())))),
    })
}

struct Unpacker {
    destination: Destination,
    directories: BTreeMap<PathBuf, Attributes>,
    outcome: Imported,
}

impl Unpacker {
    fn unpack(&mut self, input: &mut dyn Read) -> io::Result<()> {
        let unreadable = |error: io::Error| {
            io::Error::new(error.kind(), format!("the input is not a complete, uncompressed tar archive: {error}"))
        };

        let mut archive = TarReader::new(input);
        while let Some(entry) = archive.next_entry().map_err(unreadable)? {
            let path = relative(&entry.path);
            self.add(&path, &entry, &mut archive).map_err(at(&path))?;
        }
        archive.expect_end_marker().map_err(unreadable)?;

        self.destination.sync()
    }

    fn add(&mut self, path: &Path, entry: &TarEntry, archive: &mut TarReader<&mut dyn Read>) -> io::Result<()> {
        if path.starts_with(STAGING) {
            return Err(invalid("the name is reserved for an unfinished import"));
        }

        let kind = kind_of(entry)?;
        let attributes = self.attributes_of(entry);
        let is_root = path.as_os_str().is_empty() && kind == Kind::Directory;

        if !is_root && let Some(mut file) = self.destination.create(path, &kind)? {
            archive.extract(entry, &mut file)?;
            close(file)?;
        }

        match kind {
            Kind::HardLink(_) => {}
            Kind::Directory if is_root => drop(self.directories.insert(PathBuf::new(), attributes)),
            Kind::Directory => {
                // A volume that cannot keep the owner or an attribute must fail the import while it is still staged.
                let writable = Attributes { mode: attributes.mode | 0o700, ..attributes.clone() };
                self.destination.set_attributes(path, &writable)?;
                self.directories.insert(path.to_owned(), attributes);
            }
            _ => self.destination.set_attributes(path, &attributes)?,
        }
        Ok(())
    }

    fn attributes_of(&mut self, entry: &TarEntry) -> Attributes {
        let mut xattrs = BTreeMap::new();
        for (name, value) in &entry.xattrs {
            if is_portable(name) {
                xattrs.insert(unescape_name(name), value.clone());
            } else {
                self.outcome.skipped_xattrs.insert(name.escape_ascii().to_string());
            }
        }

        let TarEntry { mode, uid, gid, mtime, mtime_nanos, .. } = *entry;
        Attributes { mode, uid, gid, mtime, mtime_nanos, xattrs }
    }
}
