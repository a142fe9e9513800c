//! Fills an empty volume from an archive.
//!
//! The files go to a staging directory in the volume, and move into its root only once the whole archive has been read. A
//! failed import therefore leaves nothing that a pod could take for its data, and can be repeated. One that is killed among
//! the moves is finished by the next.

use super::unescape_name;
use crate::attributes::{Attributes, is_portable};
use crate::destination::{Destination, close};
use crate::entry::{Entry, Kind, at};
use crate::walk::{LOST_AND_FOUND, root_names};
use raftsman_runtime::tar_reader::{Entry as TarEntry, TarReader, invalid};
use raftsman_sys::remove_tree;
use rustix::fs::{CWD, FlockOperation, RenameFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Component, Path, PathBuf};
use tar::EntryType;

const STAGING: &str = ".raftsman-import";
/// In the staging directory: the archive's tree.
const FILES: &str = "files";
/// Beside it, once the tree is whole and durable: its [`Staged`].
const RECORD: &str = "record";

/// What it takes to finish an import whose archive has been read.
#[derive(Serialize, Deserialize)]
struct Staged {
    /// The archive's top-level names.
    names: BTreeSet<Vec<u8>>,
    /// With their final attributes. Children come before their parents.
    directories: Vec<Entry>,
}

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

    let staging = root.join(STAGING);
    if let Err(error) = ensure_empty(&volume) {
        let Some(directories) = interrupted(&volume, &staging) else { return Err(error) };
        publish(root, volume, &directories)?;

        let message = "an earlier import was interrupted after it had read its archive, and is complete now; this archive \
                       was not read";
        return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, message));
    }

    let (directories, outcome) = stage(&volume, &staging, input).inspect_err(|_| {
        // The next import removes whatever is left.
        let _ = remove_tree(&staging);
    })?;
    publish(root, volume, &directories)?;

    Ok(outcome)
}

/// Returns the directories, children before their parents.
fn stage(volume: &File, staging: &Path, input: &mut dyn Read) -> io::Result<(Vec<Entry>, Imported)> {
    if fs::symlink_metadata(staging).is_ok() {
        remove_tree(staging)?;
    }
    fs::create_dir_all(staging.join(FILES))?;

    let mut unpacker = Unpacker {
        destination: Destination::new(File::open(staging.join(FILES))?),
        directories: BTreeMap::new(),
        outcome: Imported::default(),
    };
    unpacker.unpack(input)?;
    // A pod may have started on the volume in the meantime.
    ensure_empty(volume)?;

    let directories = unpacker.directories.into_iter().rev();
    let directories: Vec<Entry> =
        directories.map(|(path, attributes)| Entry { path, kind: Kind::Directory, attributes }).collect();

    let names = fs::read_dir(staging.join(FILES))?.map(|entry| Ok(entry?.file_name().into_vec()));
    let staged = Staged { names: names.collect::<io::Result<_>>()?, directories };

    let mut record = File::create_new(staging.join(RECORD))?;
    record.write_all(&postcard::to_vec(&staged).map_err(io::Error::other)?)?;
    record.sync_all()?;
    File::open(staging)?.sync_all()?;

    Ok((staged.directories, unpacker.outcome))
}

/// The directories of an import that was killed among its moves. `None` if the volume holds anything that it has not moved
/// there: a pod has then started on it, and may also have put links in place of these names.
fn interrupted(volume: &File, staging: &Path) -> Option<Vec<Entry>> {
    let kind = |path: &Path| fs::symlink_metadata(path).ok().map(|metadata| metadata.file_type());
    let record = staging.join(RECORD);
    if !(kind(staging)?.is_dir() && kind(&staging.join(FILES))?.is_dir() && kind(&record)?.is_file()) {
        return None;
    }

    let Staged { names, directories } = postcard::from_bytes(&fs::read(record).ok()?).ok()?;
    let mut present = root_names(volume).ok()?.into_iter().filter(|name| name != STAGING);
    let is_own =
        present.all(|name| names.contains(name.as_bytes()) && kind(&staging.join(FILES).join(&name)).is_none());

    is_own.then_some(directories)
}

/// Can be repeated after an interruption.
fn publish(root: &Path, volume: File, directories: &[Entry]) -> io::Result<()> {
    let staging = root.join(STAGING);
    move_entries(&staging.join(FILES), root)?;

    // Adding an entry changes a directory's time, and its mode may forbid adding one.
    let mut destination = Destination::new(volume);
    for Entry { path, attributes, .. } in directories {
        destination.set_attributes(path, attributes).map_err(at(path))?;
    }

    // So does removing one.
    remove_tree(&staging)?;
    if let Some(root) = directories.last().filter(|entry| entry.path.as_os_str().is_empty()) {
        destination.set_attributes(&root.path, &root.attributes)?;
    }
    destination.sync()
}

fn ensure_empty(volume: &File) -> io::Result<()> {
    let Some(name) = root_names(volume)?.into_iter().rfind(|name| name != STAGING) else { return Ok(()) };
    let message = format!("the volume is not empty: it contains {name:?}; import into a new claim");

    Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, message))
}

fn move_entries(staging: &Path, root: &Path) -> io::Result<()> {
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

    Ok(())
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
            Kind::Directory if is_root => {
                self.directories.insert(PathBuf::new(), attributes);
            }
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    #[test]
    fn the_next_import_finishes_one_that_was_killed_among_its_moves() {
        let [source, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for name in ["a", "b"] {
            fs::create_dir(source.path().join(name)).unwrap();
            fs::set_permissions(source.path().join(name), fs::Permissions::from_mode(0o550)).unwrap();
        }
        let mut archive = Vec::new();
        super::super::export(source.path(), &mut archive).unwrap();

        let staging = target.path().join(STAGING);
        stage(&File::open(target.path()).unwrap(), &staging, &mut &archive[..]).unwrap();
        fs::rename(staging.join(FILES).join("a"), target.path().join("a")).unwrap();

        for name in ["b", "of-a-pod"] {
            fs::write(target.path().join(name), "").unwrap();
            let error = import(target.path(), &mut io::empty()).unwrap_err();
            assert!(error.to_string().starts_with("the volume is not empty"), "{error}");
            fs::remove_file(target.path().join(name)).unwrap();
        }

        let error = import(target.path(), &mut io::empty()).unwrap_err();

        assert!(error.to_string().contains("is complete now"), "{error}");
        assert_eq!(["a", "b"].map(|name| fs::metadata(target.path().join(name)).unwrap().mode() & 0o777), [0o550; 2]);
        assert!(!staging.exists());
    }
}
