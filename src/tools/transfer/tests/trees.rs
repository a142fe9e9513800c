//! Generates and changes trees, and records them without the code under test.

use raftsman_util::splitmix::SplitMix64;
use rustix::fs::{AtFlags, CWD, FallocateFlags, FileType, Mode, Timespec, Timestamps, XattrFlags};
use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

pub const MIB: u64 = 1 << 20;

/// `a`, `a.b` and `a b` sort differently as paths and as strings. The others are awkward in an archive.
const NAMES: [&[u8]; 9] = [b"a", b"a.b", b"a b", b"b", b"c", b"-\n=", b"\xff\xfe", b".wh.x", &[b'l'; 200]];
const XATTRS: [&str; 3] = ["user.a", "user.b=%3D", "user.\u{e4}"];
/// user::rwx, user:7:r--, group::r-x, mask::r-x, other::---
const ACL: &[u8] = b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x04\0\x07\0\0\0\x04\0\x05\0\xff\xff\xff\xff\
    \x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";
/// cap_net_bind_service=ep
const CAPABILITY: &[u8] = b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

pub fn directory() -> TempDir {
    tempfile::tempdir().unwrap()
}

/// The root and all below it, sorted.
pub fn paths(root: &Path) -> Vec<PathBuf> {
    let mut all = vec![root.to_owned()];
    if fs::symlink_metadata(root).unwrap().is_dir() {
        all.extend(fs::read_dir(root).unwrap().flat_map(|entry| paths(&entry.unwrap().path())));
    }
    all.sort();
    all
}

pub fn set_mtime(path: &Path, seconds: i64, nanos: i64) {
    let time = Timespec { tv_sec: seconds, tv_nsec: nanos };
    let times = Timestamps { last_access: time, last_modification: time };
    rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
}

fn xattrs(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut list = [0_u8; 4096];
    let length = rustix::fs::llistxattr(path, &mut list[..]).unwrap();
    let names = std::str::from_utf8(&list[..length]).unwrap().split_terminator('\0');

    names.map(|name| (name.to_owned(), raftsman_sys::get_xattr(path, name).unwrap())).collect()
}

/// One line for each file, with all that must be kept.
pub fn snapshot(root: &Path) -> Vec<String> {
    let mut first_names = HashMap::new();
    let mut lines = Vec::new();

    for path in paths(root) {
        let stat = fs::symlink_metadata(&path).unwrap();
        let name = path.strip_prefix(root).unwrap().to_owned();
        let first_name = first_names.entry(stat.ino()).or_insert(name.clone());

        let content = stat.is_file().then(|| ring::digest::digest(&ring::digest::SHA256, &fs::read(&path).unwrap()));
        let identity = (stat.mode(), stat.uid(), stat.gid(), stat.mtime(), stat.mtime_nsec(), stat.rdev());
        let link = fs::read_link(&path).ok();
        lines.push(format!("{name:?} = {first_name:?} {identity:?} {link:?} {content:?} {:?}", xattrs(&path)));
    }

    lines
}

#[track_caller]
pub fn assert_same(copy: &Path, original: &Path, seed: u64) {
    let copy = snapshot(copy);
    let original = snapshot(original);
    for (copy, original) in copy.iter().zip(&original) {
        assert_eq!(copy, original, "seed {seed}");
    }
    assert_eq!(copy.len(), original.len(), "seed {seed}");
}

/// The bytes of each regular file that are no holes.
pub fn data_sizes(root: &Path) -> Vec<u64> {
    let data_size = |path: &PathBuf| {
        let file = File::open(path).unwrap();
        let mut total = 0;
        let mut end = 0;
        while let Ok(start) = rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(end)) {
            end = rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(start)).unwrap();
            total += end - start;
        }
        total
    };

    // A file of one page is copied whole.
    let is_large = |path: &&PathBuf| fs::symlink_metadata(path).is_ok_and(|stat| stat.is_file() && stat.len() > 4096);
    paths(root).iter().filter(is_large).map(data_size).collect()
}

pub struct Generator(SplitMix64);

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    pub fn tree(&mut self) -> TempDir {
        let root = directory();
        self.change(root.path(), 60);
        root
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len() as u64) as usize).cloned()
    }

    fn existing(&mut self, root: &Path, is_wanted: fn(&fs::Metadata) -> bool) -> Option<PathBuf> {
        let mut all = paths(root);
        all.retain(|path| is_wanted(&fs::symlink_metadata(path).unwrap()));
        self.pick(&all)
    }

    /// A name in one of the directories. Whatever had it is removed.
    fn free_name(&mut self, root: &Path) -> PathBuf {
        let parent = self.existing(root, fs::Metadata::is_dir).unwrap();
        let path = parent.join(OsStr::from_bytes(self.pick(&NAMES).unwrap()));
        if fs::symlink_metadata(&path).is_ok() {
            raftsman_sys::remove_tree(&path).unwrap();
        }
        path
    }

    /// Makes `count` random changes.
    pub fn change(&mut self, root: &Path, count: u64) {
        for _ in 0..count {
            match self.below(16) {
                0..=1 => fs::create_dir(self.free_name(root)).unwrap(),
                2..=4 => {
                    fs::write(self.free_name(root), vec![self.below(256) as u8; self.below(9000) as usize]).unwrap()
                }
                5 => self.add_special(root),
                6..=7 => self.add_hard_link(root),
                8 => {
                    self.free_name(root);
                }
                9..=12 => self.change_content(root),
                _ => self.change_attributes(root),
            }
        }
    }

    fn add_special(&mut self, root: &Path) {
        let path = self.free_name(root);
        let make_node = |kind, device| rustix::fs::mknodat(CWD, &path, kind, Mode::RUSR, device).unwrap();

        match self.below(5) {
            0 => make_node(FileType::Fifo, 0),
            1 => make_node(FileType::CharacterDevice, rustix::fs::makedev(1, 3)),
            2 => symlink("../".repeat(60) + "no/such//file", &path).unwrap(),
            _ => symlink(OsStr::from_bytes(self.pick(&NAMES).unwrap()), &path).unwrap(),
        }
    }

    fn add_hard_link(&mut self, root: &Path) {
        let path = self.free_name(root);
        if let Some(original) = self.existing(root, |stat| !stat.is_dir()) {
            fs::hard_link(original, path).unwrap();
        }
    }

    /// Keeps the modification time, so that only the content shows the change.
    fn change_content(&mut self, root: &Path) {
        let Some(path) = self.existing(root, fs::Metadata::is_file) else { return };
        let file = File::options().write(true).open(&path).unwrap();
        let before = file.metadata().unwrap();
        let offset = self.below(3 * MIB);

        match self.below(5) {
            0 => file.set_len(offset).unwrap(),
            1 => {
                let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                rustix::fs::fallocate(&file, hole, self.below(2) * self.below(before.len()), offset + 1).unwrap();
            }
            2 => file.write_all_at(&vec![self.below(256) as u8; self.below(MIB / 4) as usize], offset).unwrap(),
            _ => file.write_all_at(&[self.below(256) as u8], self.below(before.len())).unwrap(),
        }
        set_mtime(&path, before.mtime(), before.mtime_nsec());
    }

    fn change_attributes(&mut self, root: &Path) {
        let path = self.existing(root, |stat| stat.is_file() || stat.is_dir()).unwrap();
        let any = self.existing(root, |_| true).unwrap();
        let set = |name: &str, value: &[u8]| rustix::fs::lsetxattr(&path, name, value, XattrFlags::empty()).unwrap();

        match self.below(7) {
            0 => lchown(any, Some(self.below(1 << 31) as u32), Some(self.below(70_000) as u32)).unwrap(),
            1 => fs::set_permissions(&path, Permissions::from_mode(self.below(0o10000) as u32)).unwrap(),
            2 => set_mtime(&any, self.below(1 << 32) as i64 - (1 << 30), self.below(1_000_000_000) as i64),
            3 => set(self.pick(&XATTRS).unwrap(), &b"\n\0=x"[..self.below(5) as usize]),
            4 => {
                let _ = rustix::fs::lremovexattr(&path, self.pick(&XATTRS).unwrap());
            }
            5 => set("system.posix_acl_access", ACL),
            _ if path.is_dir() => set("system.posix_acl_default", ACL),
            _ => set("security.capability", CAPABILITY),
        }
    }
}
