use super::trees::{Generator, MIB, assert_same, data_sizes, directory, paths, snapshot};
use crate::attributes::Attributes;
use crate::entry::Kind;
use crate::sync::{Change, Difference, FrameWriter, apply, compare, describe, diff};
use raftsman_sys::SharedPage;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

fn manifest(root: &Path) -> Vec<u8> {
    let mut manifest = Vec::new();
    describe(root, &mut manifest).unwrap();
    manifest
}

fn changes(source: &Path, target: &Path) -> Vec<u8> {
    let mut changes = Vec::new();
    diff(source, &mut &manifest(target)[..], &mut changes).unwrap();
    changes
}

/// Runs the three stages at the same time, as a move does.
fn pass(source: &Path, target: &Path) {
    let (mut manifest_reader, mut manifest_writer) = io::pipe().unwrap();
    let (mut change_reader, mut change_writer) = io::pipe().unwrap();

    std::thread::scope(|scope| {
        scope.spawn(move || describe(target, &mut manifest_writer).unwrap());
        scope.spawn(move || diff(source, &mut manifest_reader, &mut change_writer).unwrap());
        scope.spawn(move || apply(target, &mut change_reader).unwrap());
    });
}

fn difference(source: &Path, target: &Path) -> Option<Difference> {
    compare(source, &mut &manifest(target)[..]).unwrap()
}

#[test]
fn each_pass_makes_the_trees_equal() {
    for seed in 0..60 {
        let mut generator = Generator::new(seed);
        let source = generator.tree();
        let target = directory();

        pass(source.path(), target.path());
        assert_same(target.path(), source.path(), seed);
        assert_eq!(data_sizes(target.path()), data_sizes(source.path()), "seed {seed}");

        for count in [1, 1, 1, 5, 30] {
            generator.change(source.path(), count);
            let is_same = snapshot(source.path()) == snapshot(target.path());
            assert_eq!(difference(source.path(), target.path()).is_none(), is_same, "seed {seed}");

            pass(source.path(), target.path());
            assert_same(target.path(), source.path(), seed);
            assert_eq!(difference(source.path(), target.path()), None, "seed {seed}");
        }
    }
}

#[test]
fn a_cut_pass_is_an_error_that_the_next_one_repairs() {
    for seed in 100..140 {
        let mut generator = Generator::new(seed);
        let source = generator.tree();
        let target = generator.tree();

        let manifest = manifest(target.path());
        let mut cut = &manifest[..generator.below(manifest.len() as u64) as usize];
        assert!(diff(source.path(), &mut cut, &mut io::sink()).is_err(), "seed {seed}");

        let changes = changes(source.path(), target.path());
        let mut cut = &changes[..generator.below(changes.len() as u64) as usize];
        assert!(apply(target.path(), &mut cut).is_err(), "seed {seed}");

        generator.change(source.path(), 10);
        pass(source.path(), target.path());
        assert_same(target.path(), source.path(), seed);
    }
}

#[test]
fn a_cut_manifest_verifies_nothing() {
    let tree = Generator::new(0).tree();
    let manifest = manifest(tree.path());

    assert!(compare(tree.path(), &mut &manifest[..manifest.len() - 4]).is_err());
}

#[test]
fn a_listed_file_that_cannot_be_opened_fails_the_verification() {
    /// Removes a file at its first read.
    struct Remover(PathBuf);

    impl io::Read for Remover {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            fs::remove_file(&self.0).map(|()| 0)
        }
    }

    let source = directory();
    let file = source.path().join("file");
    fs::write(&file, "data").unwrap();
    let whole = manifest(source.path());

    // The root is listed between the preamble and its record. The manifest ends after that record.
    let length = u32::from_le_bytes(whole[16..20].try_into().unwrap()) as usize;
    let records = [&whole[16..20 + length], &[0_u8; 4][..]].concat();
    let mut without_file = io::Read::chain(&whole[..16], io::Read::chain(Remover(file), &records[..]));

    assert!(compare(source.path(), &mut without_file).unwrap().is_some());
}

#[test]
fn a_write_through_mmap_is_copied() {
    let source = directory();
    let target = directory();
    let page = SharedPage::from_file(&source.path().join("mapped")).unwrap();

    for value in 1..=3 {
        page.u64s[0].store(value, Ordering::SeqCst);
        // The kernel may or may not update the time, and the copy must not depend on it.
        super::trees::set_mtime(&source.path().join("mapped"), 1, 0);
        assert!(difference(source.path(), target.path()).is_some());

        pass(source.path(), target.path());
        assert_same(target.path(), source.path(), value);
    }
}

#[test]
fn a_later_pass_sends_only_changed_blocks() {
    let source = directory();
    let target = directory();
    let file = File::create(source.path().join("database")).unwrap();
    file.write_all_at(&vec![7; 8 * MIB as usize], 0).unwrap();
    file.set_len(1 << 40).unwrap();

    pass(source.path(), target.path());
    assert!(changes(source.path(), target.path()).len() < 100);

    file.write_all_at(b"x", 5 * MIB).unwrap();
    assert_eq!(changes(source.path(), target.path()).len() as u64 / MIB, 1);
}

#[test]
fn a_tree_that_changes_during_a_pass_does_not_fail_it() {
    for seed in 200..220 {
        let mut generator = Generator::new(seed);
        let source = generator.tree();
        let target = directory();

        std::thread::scope(|scope| {
            let writer = scope.spawn(|| generator.change(source.path(), 200));
            while !writer.is_finished() {
                pass(source.path(), target.path());
            }
        });

        pass(source.path(), target.path());
        assert_same(target.path(), source.path(), seed);
    }
}

#[test]
fn an_ordinary_user_updates_its_read_only_files() {
    let source = directory();
    let target = directory();
    chown(target.path(), Some(1000), Some(1000)).unwrap();
    fs::create_dir(source.path().join("objects")).unwrap();

    for (name, content) in [("a", "1"), ("a", "2"), ("b", "3")] {
        fs::write(source.path().join("objects").join(name), content).unwrap();
        for path in &paths(source.path())[1..] {
            chown(path, Some(1000), Some(0)).unwrap();
            rustix::fs::chmod(path, rustix::fs::Mode::from_raw_mode(0o555)).unwrap();
        }

        let changes = changes(source.path(), target.path());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                rustix::thread::set_thread_uid(rustix::thread::Uid::from_raw(1000)).unwrap();
                apply(target.path(), &mut &changes[..]).unwrap();
            });
        });

        assert_same(&target.path().join("objects"), &source.path().join("objects"), 0);
    }
    assert_eq!(fs::metadata(target.path()).unwrap().uid(), 1000);
}

#[test]
fn no_change_reaches_outside_the_target() {
    let outside = directory();
    let target = outside.path().join("target");
    let other = outside.path().join("other");
    fs::create_dir(&target).unwrap();
    fs::create_dir(&other).unwrap();
    fs::write(other.join("file"), "data").unwrap();
    symlink(&other, target.join("directory")).unwrap();
    symlink(other.join("file"), target.join("file")).unwrap();
    let before = snapshot(&other);

    let is_applied = |change: Change| {
        let mut stream = Vec::new();
        let mut writer = FrameWriter::new(&mut stream).unwrap();
        writer.send(&change).unwrap();
        writer.end().unwrap();
        apply(&target, &mut &stream[..]).is_ok()
    };

    for path in [PathBuf::from("../other/file"), PathBuf::from("directory/file"), other.join("file")] {
        assert!(!is_applied(Change::Remove(path.clone())), "{path:?}");
        assert!(!is_applied(Change::Create(path.clone(), Kind::Fifo)), "{path:?}");
        assert!(!is_applied(Change::Create("link".into(), Kind::HardLink(path.clone()))), "{path:?}");
        assert!(!is_applied(Change::Open(path.clone(), 0)), "{path:?}");
        assert!(!is_applied(Change::Finish(path.clone(), Attributes::default())), "{path:?}");
    }
    assert!(!is_applied(Change::Open("file".into(), 0)));
    assert!(is_applied(Change::Finish("file".into(), Attributes { uid: 7, ..Attributes::default() })));
    assert!(is_applied(Change::Remove("directory".into())));

    assert_eq!(snapshot(&other), before);
}
