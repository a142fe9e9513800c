//! Reads and watches a master's manifest directory.

use crate::catalog::Version;
use crate::records::hash;
use raftsman_apimachinery::{manifest, yaml};
use raftsman_sys::Inotify;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// Escaped as JSON, a file must fit into one transaction.
const MAX_FILE_BYTES: u64 = 3 << 20;
const MAX_TOTAL_BYTES: u64 = 32 << 20;
/// An interrupted copy or a full disk leaves a multiple of this size.
const BLOCK_BYTES: usize = 4096;
/// Counts manifests and directories.
const MAX_ENTRIES: usize = 500;

#[derive(Debug, Clone)]
pub(crate) struct Directory {
    pub root: PathBuf,
    /// The static pod directory of a master that is also a node, which may be below `root`.
    pub excluded: Option<PathBuf>,
}

/// Paths are relative to the directory, whose own path is empty.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// Inode and birth time of the directory; `None` if it is missing.
    pub identity: Option<(u64, Option<SystemTime>)>,
    /// The directories that are mount points, also of bind mounts.
    pub mounted: BTreeSet<PathBuf>,
    /// The valid files.
    pub files: BTreeMap<String, ManifestFile>,
    /// Messages for the user, by file or directory.
    pub problems: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(crate) struct ManifestFile {
    pub version: Version,
    pub text: Arc<str>,
}

impl Scan {
    /// Whether both scans read the same directories, so that their differences are edits and not a lost mount.
    pub fn continues(&self, previous: &Self) -> bool {
        self.identity.is_some() && self.identity == previous.identity && self.mounted.is_superset(&previous.mounted)
    }

    /// Whether a file may exist although it is not in `files`.
    pub fn may_hide(&self, path: &str) -> bool {
        self.problems.keys().any(|unusable| Path::new(path).starts_with(unusable))
    }
}

impl Directory {
    /// Reads all manifests, and watches each directory before listing it. Files that `previous` has are not parsed again.
    pub fn scan(&self, previous: &Scan, inotify: Option<&Inotify>) -> Scan {
        let mut scanner = Scanner { directory: self, previous, inotify, scan: Scan::default(), entries: 0, bytes: 0 };
        let result = match fs::metadata(&self.root) {
            Ok(metadata) => {
                scanner.scan.identity = Some((metadata.ino(), metadata.created().ok()));
                scanner.read_directory(Path::new(""), &metadata).and_then(|()| scanner.check_limits())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                scanner.watch(self.root.parent().unwrap_or(&self.root));
                Ok(())
            }
            Err(error) => Err(error),
        };

        match result {
            Ok(()) => scanner.scan,
            Err(error) => {
                let problems = BTreeMap::from([(String::new(), format!("{}: {error}", self.root.display()))]);
                Scan { files: BTreeMap::new(), problems, ..scanner.scan }
            }
        }
    }
}

struct Scanner<'a> {
    directory: &'a Directory,
    previous: &'a Scan,
    inotify: Option<&'a Inotify>,
    scan: Scan,
    entries: usize,
    bytes: u64,
}

impl Scanner<'_> {
    fn watch(&self, directory: &Path) {
        if let Some(Err(error)) = self.inotify.map(|inotify| inotify.watch_with_metadata(directory)) {
            tracing::warn!(%error, "failed to watch add-on manifests; changes are noticed late");
        }
    }

    fn check_limits(&self) -> io::Result<()> {
        if self.entries <= MAX_ENTRIES && self.bytes <= MAX_TOTAL_BYTES {
            return Ok(());
        }
        let mebibytes = MAX_TOTAL_BYTES >> 20;
        Err(io::Error::other(format!("exceeds the limit of {MAX_ENTRIES} files and directories, or {mebibytes} MiB")))
    }

    fn read_directory(&mut self, relative: &Path, metadata: &Metadata) -> io::Result<()> {
        let path = self.directory.root.join(relative);
        let excluded = self.directory.excluded.as_ref().and_then(|excluded| fs::metadata(excluded).ok());
        if excluded.is_some_and(|excluded| (excluded.dev(), excluded.ino()) == (metadata.dev(), metadata.ino())) {
            return Ok(());
        }

        if raftsman_sys::is_mount_point(&path) || fs::metadata(path.join(".."))?.dev() != metadata.dev() {
            self.scan.mounted.insert(relative.to_owned());
        }

        self.watch(&path);
        check_permissions(metadata)?;

        for entry in fs::read_dir(path)? {
            self.check_limits()?;
            let entry = entry?;
            let relative = relative.join(entry.file_name());
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }

            let name = relative.to_string_lossy().into_owned();
            let problem = match self.read_entry(&relative, &name) {
                Ok(None) => continue,
                Ok(Some(file)) => match self.validate(&name, &file) {
                    Ok(()) => {
                        self.scan.files.insert(name, file);
                        continue;
                    }
                    Err(problem) => problem,
                },
                Err(error) => format!("{name}: {error}"),
            };

            self.scan.problems.insert(name, problem);
        }

        Ok(())
    }

    /// Returns the file if the entry is a manifest, and descends into it if it is a directory.
    fn read_entry(&mut self, relative: &Path, name: &str) -> io::Result<Option<ManifestFile>> {
        let path = self.directory.root.join(relative);
        let metadata = fs::symlink_metadata(&path)?;

        // Editors' backups (`a.yaml~`, `#a.yaml#`, `a.yaml.bak`) have other extensions.
        let is_manifest = [".yaml", ".yml", ".json"].iter().any(|extension| name.ends_with(extension));
        if !is_manifest && !path.is_dir() {
            return Ok(None);
        }

        self.entries += 1;
        if metadata.is_dir() {
            return self.read_directory(relative, &metadata).map(|()| None);
        }
        if !metadata.is_file() {
            return Err(io::Error::other("is a symbolic link or special file; replace it with a copy"));
        }

        let file = read_file(&path)?;
        self.bytes += file.text.len() as u64;
        Ok(Some(file))
    }

    /// A file is accepted whole or not at all, because a missing document would be pruned.
    fn validate(&self, name: &str, file: &ManifestFile) -> Result<(), String> {
        if self.previous.files.get(name).is_some_and(|known| known.version.hash == file.version.hash) {
            return Ok(());
        }

        let documents = manifest::parse(name, &file.text);
        if documents.is_empty() {
            return Err(format!("{name}: has no objects; to prune its objects, delete the file"));
        }

        documents.into_iter().try_for_each(|document| match document {
            Ok(document) if document.name.is_empty() => {
                Err(format!("{}: metadata.name is required; generateName cannot be applied", document.location))
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        })
    }
}

fn read_file(path: &Path) -> io::Result<ManifestFile> {
    let file = File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    // The first part of a manifest is often valid by itself.
    if raftsman_sys::take_read_lease(&file).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
        return Err(io::Error::other("is open for writing; it is applied once it is closed"));
    }

    let metadata = file.metadata()?;
    check_permissions(&metadata)?;
    if metadata.len() > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("is larger than {} MiB; split it", MAX_FILE_BYTES >> 20)));
    }

    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    if !bytes.is_empty()
        && bytes.len().is_multiple_of(BLOCK_BYTES)
        && !bytes.ends_with(b"\n")
        && !bytes.ends_with(b"\n\0")
    {
        return Err(io::Error::other("seems cut off at a block boundary; copy it again, or end it with a line break"));
    }

    let text = yaml::decode_text(&bytes).map_err(io::Error::other)?;
    let version = Version { hash: hash(&text), modified: (metadata.mtime(), metadata.mtime_nsec()) };
    Ok(ManifestFile { version, text: text.into() })
}

/// Manifests are applied with all permissions, so only root and the master's own user may be able to write them.
fn check_permissions(metadata: &Metadata) -> io::Result<()> {
    let owner = metadata.uid();
    if owner != 0 && owner != nix::unistd::geteuid().as_raw() {
        return Err(io::Error::other(format!("belongs to user {owner}; check its content and run `chown root` on it")));
    }
    if metadata.mode() & 0o022 != 0 {
        return Err(io::Error::other("is writable by group or others; check its content and run `chmod go-w` on it"));
    }
    Ok(())
}
