use crate::*;
use proptest::prelude::*;
use raftsman_state::{Body, Key, Meta, Op, Resource, State, Txn};
use std::sync::{Arc, OnceLock};

fn state(objects: u64) -> State {
    let mut state = State::default();
    for n in 0..objects {
        let resource = Resource::from(["pods", "apps/deployments", "secrets"][n as usize % 3]);
        let text = format!("{{\"metadata\":{{\"resourceVersion\":\"\"}},\"n\":\"{}\"}}", "x".repeat(n as usize % 700));
        let at = text.find("\"\"").unwrap() + 1;
        let body = if n % 7 == 0 { Body::plain("{}") } else { Body::spliced(text, at).unwrap() };
        let meta = Arc::new(Meta { uid: format!("u{n}").into(), ..Meta::default() });
        let op = Op::Put { key: Key::new(&resource, "default", &format!("o{n}")), meta, body };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    }

    state.apply(
        1,
        &Txn { ops: vec![Op::Delete { key: Key::new(&Resource::from("pods"), "default", "o3") }], ..Txn::default() },
    );
    state
}

fn keys() -> Vec<KeyFile> {
    vec![KeyFile { name: "ca.key".into(), content: "secret of the authority".into() }]
}

fn manifest() -> Manifest {
    Manifest { cluster: "c".into(), cluster_id: "c-1".into(), ..Manifest::default() }
}

fn written(passphrase: Option<&Passphrase>, objects: u64) -> Vec<u8> {
    write_view(Vec::new(), manifest(), &state(objects).view(), &keys(), passphrase).unwrap().0
}

fn passphrase() -> Passphrase {
    Passphrase::new("correct horse\n").unwrap()
}

/// Encrypted only once, because key derivation is deliberately slow.
fn encrypted() -> &'static [u8] {
    static ENCRYPTED: OnceLock<Vec<u8>> = OnceLock::new();
    ENCRYPTED.get_or_init(|| written(Some(&passphrase()), 40))
}

fn read(bytes: &[u8], passphrase: Option<&Passphrase>) -> Result<(Manifest, Vec<Item>), BackupError> {
    let mut reader = Reader::open(bytes, passphrase)?;
    let mut items = Vec::new();
    while let Some(item) = reader.next_item()? {
        items.push(item);
    }
    Ok((reader.manifest().clone(), items))
}

#[test]
fn view_round_trips() {
    // Enough for several blocks.
    let state = state(6000);
    let view = state.view();
    let (bytes, totals) = write_view(Vec::new(), manifest(), &view, &keys(), None).unwrap();

    let (manifest, items) = read(&bytes, None).unwrap();
    assert_eq!((manifest.revision, manifest.counts.values().sum::<u64>()), (6001, 5999));
    assert_eq!(manifest.counts["secrets"], 2000);
    assert_eq!(manifest.keys, ["ca.key"]);
    assert_eq!((totals.objects, totals.keys), (5999, 1));

    assert_eq!(items[0], Item::Key(keys().remove(0)));
    let expected: Vec<Item> = view
        .tables()
        .flat_map(|(_, table)| table.list(None, None))
        .map(|object| Item::Object(Record::from(&**object)))
        .collect();
    assert_eq!(items[1..], expected);

    let outline = verify_checksums(&bytes[..]).unwrap();
    assert_eq!((outline.encrypted, outline.bytes), (false, bytes.len() as u64));
    assert!(outline.blocks > 4, "{outline:?}");
}

#[test]
fn encrypted_file_needs_its_passphrase_and_leaks_nothing() {
    let (_, items) = read(encrypted(), Some(&passphrase())).unwrap();
    assert_eq!(items.len(), 40);
    assert!(matches!(read(encrypted(), None), Err(BackupError::NeedsPassphrase)));
    let other = Passphrase::new("correct horsf").unwrap();
    assert!(matches!(read(encrypted(), Some(&other)), Err(BackupError::WrongPassphrase)));
    for secret in [&b"secret of"[..], b"ca.key", b"resourceVersion", b"deployments"] {
        assert!(!encrypted().windows(secret.len()).any(|window| window == secret));
        assert!(Passphrase::new("\n").is_err());
    }
    assert!(verify_checksums(encrypted()).unwrap().encrypted);
}

/// The bytes follow the format's description, and come from other implementations of its algorithms.
#[test]
fn reads_a_fixed_encrypted_file_of_version_1() {
    const FILE: &[u8] = b"\
        \x52\x41\x46\x54\x53\x4d\x41\x4e\x2d\x42\x41\x43\x4b\x55\x50\x0a\x01\x00\x24\x00\x01\x00\x01\x02\x03\x04\x05\
        \x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x40\x03\x01\x9b\x46\xf2\xd1\xce\x0b\x7b\x16\x5e\x00\x62\x86\x0c\xae\
        \xcb\x65\xa5\x07\xcc\x41\x01\x3b\x00\x00\x00\xc1\xcf\xc9\x20\x8f\x1c\x50\xf7\xb0\x84\x7d\x00\xff\x4b\x02\x85\
        \x96\x14\xb5\x69\x2b\xb8\x46\xf0\x88\x21\xd6\x4c\xfc\x59\xa6\x85\x5e\x0a\x23\x3f\x47\x31\xd7\x1e\xa7\x40\x6f\
        \xf7\x1b\x5d\xf4\xa9\xda\x87\x54\xc9\x7c\xab\x61\xaf\x08\x6d\x0a\x3b\x4e\x87\x4c\x03\x49\x00\x00\x00\xc3\x9d\
        \xc1\x9c\xdc\x94\x62\x33\x86\x13\xee\xd7\x13\xde\xf7\x17\x05\x42\x0b\x09\x4f\x4e\x75\xd3\xd8\x5a\x70\x12\x7e\
        \xec\x6f\xc8\x48\x3e\x39\x4c\x07\xab\x91\xb9\xc8\xd9\x63\x68\x0b\x1b\xd1\x49\x71\x15\x79\x6b\xde\xbd\x0f\x8c\
        \x24\x0e\x39\xb3\x7f\xe8\xac\xe0\x23\x58\xb0\x38\x19\x7c\xde\x42\x70\x27\x94\xff\x9c\x04\x18\x00\x00\x00\x47\
        \x5e\xb9\x93\x3d\x9f\xa5\x28\x69\x3f\x52\x87\x3e\x3f\x36\xd1\x9c\xaf\x10\xd5\x3c\x0e\x26\xcf\x1b\x17\xba\x9b\
        \x80\x11\x6a\x79\x8a\xdd\x4d\xbb\xf9\xa7\x0e\x62\x42\xe3\x97\xb3\x28\xda\x44\x7f\x61\xef\x5e\x93\x52\x5d\x68\
        \x7b\x1c\x91\xc1\x7a";

    let (manifest, items) = read(FILE, Some(&passphrase())).unwrap();

    assert_eq!((&*manifest.cluster_id, manifest.revision, manifest.epoch), ("c-1", 9, 2));
    assert_eq!(manifest.members[0].address, "h:1");

    let record = Record {
        key: Key::new(&Resource::from("pods"), "default", "web"),
        revision: 9,
        meta: Arc::new(Meta { uid: "u1".into(), ..Meta::default() }),
        body: Body::plain(r#"{"a":"xxxxxxxxxxxx","b":"yyyy"}"#),
    };
    assert_eq!(items, [Item::Object(record)]);
}

#[test]
fn detects_truncation_at_any_offset() {
    let plain = written(None, 40);
    for length in 0..plain.len() {
        assert!(read(&plain[..length], None).is_err(), "cut at {length} of {}", plain.len());
        assert!(verify_checksums(&plain[..length]).is_err(), "cut at {length}");
    }
    let mut longer = plain.clone();
    longer.push(0);
    assert!(read(&longer, None).is_err());
    assert!(verify_checksums(&longer[..]).is_err());
}

#[test]
fn rejects_newer_formats_and_other_files() {
    assert!(matches!(read(b"PK\x03\x04 something else entirely", None), Err(BackupError::NotABackup)));
    assert!(matches!(read(b"", None), Err(BackupError::NotABackup)));
    let mut newer = written(None, 1);
    newer[16] = 9;
    assert!(matches!(read(&newer, None), Err(BackupError::Version { found: 9, .. })));
}

#[test]
fn detects_wrong_manifest_counts() {
    let view = state(9).view();
    let mut manifest = manifest();
    manifest.update_from_view(&view);
    manifest.counts.insert("pods".into(), 7);

    let mut writer = Writer::begin(Vec::new(), &manifest, None).unwrap();
    for (_, table) in view.tables() {
        for object in table.list(None, None) {
            writer.add_object(&Record::from(&**object)).unwrap();
        }
    }
    let (bytes, _) = writer.finish().unwrap();

    assert!(matches!(read(&bytes, None), Err(BackupError::Corrupt { .. })));
}

#[test]
fn write_file_is_atomic() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("b");
    let view = state(50).view();

    let good = |out| write_view(out, manifest(), &view, &[], None);
    let done = write_file(&path, None, good).unwrap();
    assert_eq!((done.totals.objects, done.manifest.revision), (49, 51));
    assert_eq!(done.bytes, std::fs::metadata(&path).unwrap().len());
    let before = std::fs::read(&path).unwrap();

    // An aborted write keeps the old file and leaves no temporary file.
    let failed = write_file(&path, None, |mut out| {
        std::io::Write::write_all(&mut out, b"half").unwrap();
        Err(BackupError::Unwritable(crate::Unwritable::EncryptedBlock { number: 1 }))
    });
    assert!(failed.is_err());

    // Reading back detects a corrupt write.
    let wrong = write_file(&path, None, |out| {
        let (mut out, totals) = write_view(out, manifest(), &view, &[], None)?;
        std::io::Write::write_all(&mut out, b"more").unwrap();
        Ok((out, totals))
    });
    assert!(wrong.is_err());

    assert_eq!(std::fs::read(&path).unwrap(), before);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn a_link_at_the_temporary_name_is_not_followed() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("b");
    let other = dir.path().join("other");
    std::fs::write(&other, "unrelated").unwrap();
    std::os::unix::fs::symlink(&other, dir.path().join(format!("b.{}.part", std::process::id()))).unwrap();
    write_file(&path, None, |out| write_view(out, manifest(), &state(5).view(), &[], None)).unwrap();
    assert_eq!(std::fs::read(&other).unwrap(), b"unrelated");
    assert_eq!(std::fs::symlink_metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn detects_any_flipped_bit(position in any::<prop::sample::Index>(), bit in 0u8..8) {
        let mut plain = written(None, 20);
        let at = position.index(plain.len());
        plain[at] ^= 1 << bit;
        prop_assert!(read(&plain, None).is_err());
        prop_assert!(verify_checksums(&plain[..]).is_err());
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400), keep in 0usize..120) {
        let mut file = written(None, 3);
        file.truncate(keep);
        file.extend_from_slice(&bytes);
        prop_assert!(read(&file, None).is_err());
    }
}

#[test]
fn encrypted_blocks_cannot_be_dropped_or_modified() {
    // The checksums are recomputed, so that only the AEAD can detect the changes.
    let mut file = encrypted().to_vec();
    let header = 20 + usize::from(u16::from_le_bytes([file[18], file[19]])) + 4;
    let length = |file: &[u8], at: usize| 5 + u32::from_le_bytes(file[at + 1..at + 5].try_into().unwrap()) as usize + 4;
    let manifest = header..header + length(&file, header);
    let key = manifest.end..manifest.end + length(&file, manifest.end);
    let objects = key.end..key.end + length(&file, key.end);

    // Drop the key block.
    let mut dropped = [&file[..manifest.end], &file[objects.start..file.len() - 32]].concat();
    append_digest(&mut dropped);
    assert!(verify_checksums(&dropped[..]).is_ok());
    assert!(matches!(read(&dropped, Some(&passphrase())), Err(BackupError::Corrupt { block: 1, .. })));

    // Change a byte of the manifest and fix its checksum.
    file[manifest.start + 8] ^= 1;
    let end = manifest.end - 4;
    let sum = crc32fast::hash(&file[manifest.start..end]).to_le_bytes();
    file[end..manifest.end].copy_from_slice(&sum);
    file.truncate(file.len() - 32);
    append_digest(&mut file);
    assert!(verify_checksums(&file[..]).is_ok());
    assert!(matches!(read(&file, Some(&passphrase())), Err(BackupError::Corrupt { block: 0, .. })));
}

fn append_digest(file: &mut Vec<u8>) {
    use sha2::Digest;
    let sum = sha2::Sha256::digest(&file[..]);
    file.extend_from_slice(&sum);
}
