use super::*;
use std::os::unix::fs::FileTypeExt;

type Builder = tar::Builder<Vec<u8>>;

fn add(builder: &mut Builder, path: &str, kind: EntryType, mode: u32, content: &[u8]) {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(12);
    header.set_gid(34);
    header.set_mtime(1_000_000);
    header.set_size(content.len() as u64);
    // Set the name directly, because the builder rejects paths that escape.
    header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_cksum();
    builder.append(&header, content).unwrap();
}

fn add_link(builder: &mut Builder, path: &str, kind: EntryType, target: &str) {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(0o777);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header.as_gnu_mut().unwrap().linkname[..target.len()].copy_from_slice(target.as_bytes());
    header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_cksum();
    builder.append(&header, &[][..]).unwrap();
}

fn run(build: impl FnOnce(&mut Builder)) -> (tempfile::TempDir, io::Result<()>) {
    let mut builder = Builder::new(Vec::new());
    build(&mut builder);
    let target = tempfile::tempdir().unwrap();
    let result = unpack(&builder.into_inner().unwrap()[..], target.path(), &[], &|_| Ok(()));
    (target, result)
}

#[test]
fn files_keep_owner_mode_time_and_links() {
    let (target, result) = run(|tar| {
        add(tar, "d/", EntryType::Directory, 0o1777, b"");
        add(tar, "d/suid", EntryType::Regular, 0o4755, b"x");
        add_link(tar, "hard", EntryType::Link, "d/suid");
        add_link(tar, "soft", EntryType::Symlink, "/etc/passwd");
    });
    result.unwrap();

    let suid = fs::metadata(target.path().join("d/suid")).unwrap();
    assert_eq!(
        (suid.uid(), suid.gid(), suid.mode() & 0o7777, suid.mtime(), suid.nlink()),
        (12, 34, 0o4755, 1_000_000, 2)
    );

    let directory = fs::metadata(target.path().join("d")).unwrap();
    assert_eq!((directory.mode() & 0o7777, directory.mtime()), (0o1777, 1_000_000));
    assert_eq!(fs::read_link(target.path().join("soft")).unwrap(), Path::new("/etc/passwd"));
}

#[test]
fn whiteouts_become_overlay_whiteouts() {
    let (target, result) = run(|tar| {
        add(tar, "a/.wh.gone", EntryType::Regular, 0, b"");
        add(tar, "b/.wh..wh..opq", EntryType::Regular, 0, b"");
    });
    result.unwrap();
    let gone = fs::symlink_metadata(target.path().join("a/gone")).unwrap();
    assert!(gone.file_type().is_char_device() && gone.rdev() == 0);
    assert!(!target.path().join("b/.wh..wh..opq").exists());
    assert_eq!(sys::get_xattr(&target.path().join("b"), "trusted.overlay.opaque").unwrap(), b"y");
}

#[test]
fn a_name_may_step_back_within_the_layer() {
    let (target, result) = run(|tar| add(tar, "a/../b", EntryType::Regular, 0o644, b"x"));
    result.unwrap();
    assert!(target.path().join("b").is_file() && !target.path().join("a").exists());

    let (_, result) = run(|tar| add(tar, "a/../../evil", EntryType::Regular, 0o644, b"x"));
    assert!(result.unwrap_err().to_string().contains("escapes"));
}

#[test]
fn entries_cannot_escape_layer() {
    let (_, result) = run(|tar| add(tar, "../evil", EntryType::Regular, 0o644, b"x"));
    assert!(result.unwrap_err().to_string().contains("escapes"));

    let outside = tempfile::tempdir().unwrap();
    let link = outside.path().to_str().unwrap().to_owned();
    let (target, result) = run(|tar| {
        add_link(tar, "out", EntryType::Symlink, &link);
        add(tar, "out/evil", EntryType::Regular, 0o644, b"x");
    });
    // The link is followed inside the layer, where its target does not exist, or refused; never outside.
    drop(result);
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    drop(target);

    let (_, result) = run(|tar| add_link(tar, "h", EntryType::Link, "../../../../etc/passwd"));
    assert!(result.is_err());
}

#[test]
fn implied_directory_inherits_from_lower_layer() {
    let lower = tempfile::tempdir().unwrap();
    fs::create_dir(lower.path().join("tmp")).unwrap();
    fs::set_permissions(lower.path().join("tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
    let mut builder = Builder::new(Vec::new());
    add(&mut builder, "tmp/x", EntryType::Regular, 0o644, b"");
    let target = tempfile::tempdir().unwrap();
    unpack(&builder.into_inner().unwrap()[..], target.path(), &[lower.path().to_owned()], &|_| Ok(())).unwrap();
    assert_eq!(fs::metadata(target.path().join("tmp")).unwrap().mode() & 0o7777, 0o1777);
}

#[test]
fn whiteout_cannot_delete_outside_its_directory() {
    for name in [".wh...", ".wh..", "d/.wh...", "d/.wh.."] {
        let store = tempfile::tempdir().unwrap();
        let target = store.path().join("tmp/layer");
        let marker = store.path().join("tmp/marker");
        fs::create_dir_all(&target).unwrap();
        fs::write(&marker, "").unwrap();

        let mut builder = Builder::new(Vec::new());
        add(&mut builder, "d/file", EntryType::Regular, 0o644, b"");
        add(&mut builder, name, EntryType::Regular, 0, b"");

        let error = unpack(&builder.into_inner().unwrap()[..], &target, &[], &|_| Ok(())).unwrap_err().to_string();
        assert!(marker.exists() && target.join("d/file").exists(), "{name}");
        assert!(error.contains("escapes"), "{name}: {error}");
    }
}

#[test]
fn a_whiteout_hides_lower_layers_only() {
    let (target, result) = run(|tar| {
        add(tar, "before/file", EntryType::Regular, 0o644, b"");
        add(tar, ".wh.before", EntryType::Regular, 0, b"");
        add(tar, ".wh.after", EntryType::Regular, 0, b"");
        add(tar, "after/", EntryType::Directory, 0o755, b"");
    });
    result.unwrap();
    assert!(target.path().join("before/file").exists());
    for name in ["before", "after"] {
        assert_eq!(sys::get_xattr(&target.path().join(name), OPAQUE_XATTR).unwrap(), b"y", "{name}");
    }
}

#[test]
fn pax_values_may_contain_newlines() {
    // Revision 2, effective; CAP_DAC_OVERRIDE and CAP_FOWNER are 0x0a.
    let capabilities: Vec<u8> = [0x0200_0001_u32, 0x0a, 0, 0, 0].iter().flat_map(|word| word.to_le_bytes()).collect();
    let (target, result) = run(|tar| {
        let records: [(&str, &[u8]); 4] = [
            ("SCHILY.xattr.security.capability", &capabilities),
            ("SCHILY.xattr.trusted.overlay.redirect", b"/etc"),
            ("path", b"two\nlines"),
            ("uid", b"3000000"),
        ];
        tar.append_pax_extensions(records).unwrap();
        add(tar, "short", EntryType::Regular, 0o755, b"x");
    });
    result.unwrap();

    let file = target.path().join("two\nlines");
    assert_eq!(sys::get_xattr(&file, "security.capability").unwrap(), capabilities);
    assert_eq!(fs::metadata(&file).unwrap().uid(), 3_000_000);
    assert!(sys::get_xattr(&file, "trusted.overlay.redirect").is_err());
}

#[test]
fn long_names_and_sparse_files_are_unpacked() {
    let source = tempfile::tempdir().unwrap();
    let mut expected = vec![0; 1 << 20];
    let mut sparse = File::create(source.path().join("sparse")).unwrap();
    sparse.set_len(1 << 20).unwrap();

    // More extents than a GNU header holds.
    for offset in (0..8).map(|n| n << 16) {
        io::Seek::seek(&mut sparse, io::SeekFrom::Start(offset as u64)).unwrap();
        io::Write::write_all(&mut sparse, b"x").unwrap();
        expected[offset] = b'x';
    }

    let long = "n".repeat(200);
    let (target, result) = run(|tar| {
        tar.append_path_with_name(source.path().join("sparse"), &long).unwrap();
        let records: [(&str, &[u8]); 3] =
            [("GNU.sparse.major", b"1"), ("GNU.sparse.name", b"pax"), ("GNU.sparse.realsize", b"6")];
        tar.append_pax_extensions(records).unwrap();

        let mut content = b"1\n2\n3\n".to_vec();
        content.resize(512, 0);
        content.extend(b"abc");
        add(tar, "GNUSparseFile.0/pax", EntryType::Regular, 0o644, &content);
        add(tar, "last", EntryType::Regular, 0o644, b"end");
    });

    result.unwrap();
    assert!(fs::read(target.path().join(long)).unwrap() == expected);
    assert_eq!(fs::read(target.path().join("pax")).unwrap(), b"\0\0abc\0");
    assert_eq!(fs::read(target.path().join("last")).unwrap(), b"end");
}

#[test]
fn sizes_owners_and_depth_are_bounded() {
    let deep = "d/".repeat(MAX_DEPTH + 1) + "file";
    let huge = "x".repeat(2 << 20);

    for (key, value, expected) in [
        ("comment", huge.as_str(), "1 MiB of metadata"),
        ("size", "1000000000000000000", "free some space"),
        ("size", "5000", "truncated"),
        ("uid", "4294967296", "out of range"),
        ("path", deep.as_str(), "nested in more than"),
    ] {
        let (_, result) = run(|tar| {
            tar.append_pax_extensions([(key, value.as_bytes())]).unwrap();
            add(tar, "file", EntryType::Regular, 0o4755, b"");
        });
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{key}: {error}");
    }

    // Each link leads 40 directories deeper.
    let (_, result) = run(|tar| {
        let step = "d/".repeat(40);
        let mut link = String::new();
        for n in 0..8 {
            add(tar, &format!("{link}{step}"), EntryType::Directory, 0o755, b"");
            add_link(tar, &format!("l{n}"), EntryType::Symlink, &format!("{link}{step}"));
            link = format!("l{n}/");
        }
    });

    assert!(result.unwrap_err().to_string().contains("nested in more than"));
}

#[test]
fn implied_directory_does_not_inherit_from_host() {
    let lower = tempfile::tempdir().unwrap();
    let target = tempfile::tempdir().unwrap();
    symlink("/", lower.path().join("host")).unwrap();
    let mut builder = Builder::new(Vec::new());
    add(&mut builder, "host/tmp/x", EntryType::Regular, 0o644, b"");
    unpack(&builder.into_inner().unwrap()[..], target.path(), &[lower.path().to_owned()], &|_| Ok(())).unwrap();
    assert_eq!(fs::metadata(target.path().join("host/tmp")).unwrap().mode() & 0o1000, 0);
}
