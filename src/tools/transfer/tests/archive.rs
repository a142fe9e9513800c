use super::trees::{Generator, MIB, assert_same, data_sizes, directory, paths, snapshot};
use crate::archive::{export, import};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::Path;
use std::process::Command;
use tar::EntryType;

const GNU_FLAGS: [&str; 3] = ["--xattrs", "--xattrs-include=*", "--numeric-owner"];

fn exported(root: &Path) -> Vec<u8> {
    let mut archive = Vec::new();
    assert_eq!(export(root, &mut archive).unwrap().changed, 0);
    archive
}

fn gnu_tar(root: &Path, arguments: &[&str], input: &[u8]) -> Vec<u8> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(input).unwrap();

    let mut command = Command::new("tar");
    let output = command.arg("-C").arg(root).args(arguments).stdin(file.reopen().unwrap()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// An archive of empty entries: type, name and link target.
fn crafted(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, name, link) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_mode(0o777);
        header.set_size(0);
        // The builder's own setters reject paths that escape.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_cksum();
        builder.append(&header, io::empty()).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn an_import_of_an_export_is_the_same_tree() {
    for seed in 0..60 {
        let source = Generator::new(seed).tree();
        let target = directory();

        import(target.path(), &mut &exported(source.path())[..]).unwrap();

        assert_same(target.path(), source.path(), seed);
        assert_eq!(data_sizes(target.path()), data_sizes(source.path()), "seed {seed}");
    }
}

#[test]
fn gnu_tar_reads_an_export() {
    // GNU tar lets files inherit the default ACL that it has given their directory.
    let without_acls = |root: &Path| {
        for path in paths(root) {
            let _ = rustix::fs::lremovexattr(&path, "system.posix_acl_default");
        }
    };

    for seed in 0..20 {
        let source = Generator::new(seed).tree();
        let target = directory();
        without_acls(source.path());

        let arguments = [&GNU_FLAGS[..], &["--delay-directory-restore", "-xpf-"]].concat();
        gnu_tar(target.path(), &arguments, &exported(source.path()));

        assert_same(target.path(), source.path(), seed);
        assert_eq!(data_sizes(target.path()), data_sizes(source.path()), "seed {seed}");
    }
}

#[test]
fn an_archive_of_gnu_tar_is_imported() {
    for seed in 0..20 {
        let source = Generator::new(seed).tree();
        let target = directory();
        // GNU tar stores each name of a FIFO or device as a file of its own.
        for path in paths(source.path()) {
            let stat = fs::symlink_metadata(&path).unwrap();
            if stat.nlink() > 1 && !(stat.is_file() || stat.is_dir() || stat.is_symlink()) {
                fs::remove_file(path).unwrap();
            }
        }

        let arguments = [&GNU_FLAGS[..], &["--format=posix", "--sparse", "-cf-", "."]].concat();
        import(target.path(), &mut &gnu_tar(source.path(), &arguments, b"")[..]).unwrap();

        assert_same(target.path(), source.path(), seed);
    }
}

#[test]
fn holes_take_no_space_in_an_archive() {
    let source = directory();
    let file = File::create(source.path().join("disk")).unwrap();
    file.set_len(1 << 40).unwrap();
    file.write_all_at(b"x", 1 << 39).unwrap();

    let archive = exported(source.path());
    assert!(archive.len() < 16 << 10, "{}", archive.len());

    for archive in [archive, gnu_tar(source.path(), &["--format=gnu", "--sparse", "-cf-", "."], b"")] {
        let target = directory();
        import(target.path(), &mut &archive[..]).unwrap();

        assert_eq!(fs::metadata(target.path().join("disk")).unwrap().len(), 1 << 40);
        assert_eq!(data_sizes(target.path()), data_sizes(source.path()));
    }
}

#[test]
fn a_cut_archive_is_an_error_and_leaves_nothing() {
    let source = directory();
    fs::create_dir(source.path().join("d")).unwrap();
    fs::write(source.path().join("d/zeros"), [0; 3000]).unwrap();
    File::create(source.path().join("sparse")).unwrap().write_all_at(b"x", MIB).unwrap();
    let archive = exported(source.path());

    let target = directory();
    for length in (0..archive.len()).filter(|length| matches!(length % 512, 0 | 1 | 511)) {
        assert!(import(target.path(), &mut &archive[..length]).is_err(), "{length} of {}", archive.len());
        assert_eq!(paths(target.path()), [target.path()], "{length}");
    }

    let error = import(target.path(), &mut &archive.repeat(2)[..]).unwrap_err();
    assert!(error.to_string().ends_with("data follows the end of the archive"), "{error}");

    import(target.path(), &mut &archive[..]).unwrap();
    assert_same(target.path(), source.path(), 0);
}

#[test]
fn an_import_needs_an_empty_volume() {
    let archive = crafted(&[(EntryType::Regular, "new", "")]);

    for name in ["old", "lost+found/#12"] {
        let target = directory();
        fs::create_dir(target.path().join("lost+found")).unwrap();
        fs::write(target.path().join(name), "data").unwrap();
        let before = snapshot(target.path());

        let error = import(target.path(), &mut &archive[..]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::DirectoryNotEmpty, "{error}");
        assert_eq!(snapshot(target.path()), before);
    }

    // Neither a new file system nor a killed import counts as data.
    let target = directory();
    fs::create_dir(target.path().join("lost+found")).unwrap();
    fs::create_dir_all(target.path().join(".raftsman-import/part")).unwrap();

    import(target.path(), &mut &archive[..]).unwrap();
    assert_eq!(paths(target.path())[1..], [target.path().join("lost+found"), target.path().join("new")]);
}

#[test]
fn no_entry_reaches_outside_the_volume() {
    use EntryType::{Directory, Link, Regular, Symlink};

    let outside = directory();
    let volume = outside.path().join("volume");
    fs::create_dir(&volume).unwrap();
    fs::create_dir(outside.path().join("other")).unwrap();
    fs::write(outside.path().join("other/file"), "data").unwrap();

    let other = outside.path().join("other");
    let before = snapshot(&other);
    let absolute = other.to_str().unwrap();
    let file = format!("{absolute}/file");

    let refused: [&[_]; 9] = [
        &[(Regular, "../../other/file", "")],
        &[(Directory, "a/../../../other", "")],
        &[(Symlink, "s", absolute), (Regular, "s/file", "")],
        &[(Symlink, "s", "../../other"), (Directory, "s/new", "")],
        &[(Symlink, "s", absolute), (Link, "h", "s/file")],
        &[(Link, "h", "../../other/file")],
        &[(Link, "h", &file)],
        &[(Directory, "d", ""), (Symlink, "d", absolute)],
        &[(Symlink, ".", absolute)],
    ];
    for entries in refused {
        assert!(import(&volume, &mut &crafted(entries)[..]).is_err(), "{entries:?}");
        assert_eq!(paths(&volume).len(), 1, "{entries:?}");
    }

    // These replace a link, or stay inside.
    let entries = [
        (Symlink, "f", &*file),
        (Link, "h", "f"),
        (Regular, "f", ""),
        (Symlink, "d", absolute),
        (Directory, "d", ""),
        (Regular, &*file, ""),
    ];
    import(&volume, &mut &crafted(&entries)[..]).unwrap();

    assert!(volume.join(&file[1..]).is_file());
    assert_eq!(snapshot(&other), before);
}

#[test]
fn an_export_follows_no_link() {
    let outside = directory();
    fs::write(outside.path().join("file"), "outside the volume").unwrap();
    let source = directory();
    symlink(outside.path(), source.path().join("directory")).unwrap();
    symlink(outside.path().join("file"), source.path().join("file")).unwrap();

    assert!(!String::from_utf8_lossy(&exported(source.path())).contains("outside the volume"));
}

#[test]
fn an_export_reports_files_that_change() {
    /// Changes both files once the first one's header has been written.
    struct Interfering<'a>(&'a Path);

    impl Write for Interfering<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if bytes.starts_with(b"./a\0") {
                fs::write(self.0.join("a"), "")?;
                fs::remove_file(self.0.join("b"))?;
            }
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let source = directory();
    fs::write(source.path().join("a"), "data").unwrap();
    fs::write(source.path().join("b"), "data").unwrap();

    assert_eq!(export(source.path(), &mut Interfering(source.path())).unwrap().changed, 2);
}
