use crate::codec::{decode, encode};
use crate::encryption::filter::ResourceFilter;
use crate::encryption::key::{Key, KeyId};
use crate::encryption::keyring::Keyring;
use crate::encryption::{EncryptionConfig, Encryptor, KeyStore, MemoryKeyStore};
use crate::files::{RealTree, Tree};
use proptest::prelude::*;
use raftsman_state::{Body, Compare, Key as Name, Meta, Op, Resource, Txn};
use std::path::Path;
use std::sync::Arc;

proptest! {
    #[test]
    fn decrypts_only_unmodified_data_with_same_key_and_context(
        content in proptest::collection::vec(any::<u8>(), 0..3000), at in any::<prop::sample::Index>(), bit in 0..8,
    ) {
        let key = Key::new([5; 32]);
        let mut ciphertext = Vec::new();
        key.encrypt(b"here", &content, &mut ciphertext).unwrap();

        let (id, rest) = KeyId::split(&ciphertext).unwrap();
        prop_assert_eq!(id, key.id);
        prop_assert_eq!(key.decrypt(b"here", rest), Some(content));
        prop_assert_eq!(key.decrypt(b"there", rest), None);
        prop_assert_eq!(Key::new([6; 32]).decrypt(b"here", rest), None);

        let mut damaged = rest.to_vec();
        let at = at.index(damaged.len());
        damaged[at] ^= 1u8 << bit;
        prop_assert_eq!(key.decrypt(b"here", &damaged), None);
        prop_assert_eq!(key.decrypt(b"here", &rest[..at]), None);
    }

    /// Regardless of the other operations and of the position among them.
    #[test]
    fn filter_never_misses_matching_transaction(before in 0..5usize, text in ".{0,300}", deletes in any::<bool>()) {
        let filter = ResourceFilter::new(vec!["secrets".into(), "example.com/widgets".into()]);
        let key = |resource: &str| Name::new(&Resource::from(resource), "default", "x");
        let put = |resource: &str| Op::Put { key: key(resource), meta: Arc::new(Meta::default()), body: Body::plain(text.clone()) };
        let mut ops: Vec<Op> = (0..before).map(|_| put("configmaps")).collect();
        let txn = |ops: &[Op]| Txn { compares: vec![Compare::Absent(key("pods"))], ops: ops.to_vec(), origin: None };
        prop_assert!(!filter.may_match_txn(&encode(&txn(&ops)).unwrap()));
        ops.push(if deletes { Op::Delete { key: key("secrets") } } else { put("example.com/widgets") });
        ops.push(put("configmaps"));
        prop_assert!(filter.may_match_txn(&encode(&txn(&ops)).unwrap()));
    }
}

#[test]
fn parses_hand_written_key_file() {
    let keyring = Keyring::default().with_primary(Key::new([1; 32])).with_primary(Key::new([2; 32]));
    let read = Keyring::parse(&keyring.to_text()).unwrap();
    assert_eq!(read.secrets(), [[2; 32], [1; 32]]);
    let line = keyring.to_text().lines().nth(1).unwrap().to_owned();
    assert_eq!(Keyring::parse(&format!("\n  {line}\t\n")).unwrap().secrets(), [[2; 32]]);
    for (text, expected) in [("# nothing\n", "no key"), ("\nabc\n", "line 2"), (&line[..40], "line 1")] {
        let error = Keyring::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

fn open(directory: &Path, keys: &Arc<MemoryKeyStore>) -> std::io::Result<Arc<Encryptor>> {
    let tree: Arc<dyn Tree> = Arc::new(RealTree::open(directory).unwrap());
    let config = EncryptionConfig { keys: keys.clone(), resources: vec!["secrets".into()] };
    Encryptor::open(tree, Some(&config))
}

#[test]
fn missing_or_corrupt_keys_give_actionable_errors() {
    let directory = tempfile::tempdir().unwrap();
    let keys = Arc::new(MemoryKeyStore::default());
    let first = open(directory.path(), &keys).unwrap();
    let id = first.primary_key_id().unwrap().to_string();
    let text = keys.read().unwrap().unwrap();
    let path = directory.path().to_string_lossy().into_owned();
    assert_eq!(open(directory.path(), &keys).unwrap().primary_key_id(), first.primary_key_id());

    let assert_rejected = |expected: &str| {
        let message = open(directory.path(), &keys).err().expect("open should fail").to_string();
        println!("{message}\n");
        assert!(
            message.contains(expected) && message.contains("disk.key") && message.contains("To repair it"),
            "{expected}: {message}"
        );
        assert!(message.contains(&id) && message.contains(&path), "{expected}: {message}");
    };
    keys.clear();
    assert_rejected("is missing");
    keys.write("x").unwrap();
    assert_rejected("is damaged: line 1");
    keys.write(&Keyring::default().with_primary(Key::new([9; 32])).to_text()).unwrap();
    assert_rejected("does not hold it");
    let none = Encryptor::open(Arc::new(RealTree::open(directory.path()).unwrap()), None).err().unwrap().to_string();
    assert!(none.contains("configured with no keys") && none.contains(&id), "{none}");
    keys.write(&text).unwrap();
    open(directory.path(), &keys).unwrap();

    // If no data needs the keys, new ones are generated.
    std::fs::remove_dir_all(directory.path().join("sealing")).unwrap();
    keys.clear();
    assert_ne!(open(directory.path(), &keys).unwrap().primary_key_id(), first.primary_key_id());
}

#[test]
fn old_key_is_kept_until_reencryption_finishes() {
    let directory = tempfile::tempdir().unwrap();
    let keys = Arc::new(MemoryKeyStore::default());
    let encryptor = open(directory.path(), &keys).unwrap();
    encryptor.mark_new();
    assert!(!encryptor.needs_reencryption(), "nothing was written before");
    let mut ciphertext = Vec::new();
    encryptor.encrypt(b"a", b"text", &mut ciphertext).unwrap();
    let old = encryptor.primary_key_id().unwrap();

    encryptor.rotate().unwrap();
    let new = encryptor.primary_key_id().unwrap();
    assert!(new != old && encryptor.needs_reencryption() && !encryptor.is_current(&ciphertext) && keys.count() == 2);
    assert_eq!(encryptor.decrypt(b"a", &ciphertext).unwrap(), b"text");
    // Interrupted before it finished.
    let encryptor = open(directory.path(), &keys).unwrap();
    assert!(encryptor.needs_reencryption() && encryptor.primary_key_id() == Some(new));
    assert_eq!(encryptor.decrypt(b"a", &ciphertext).unwrap(), b"text");
    encryptor.finish_reencryption(old).unwrap();
    assert!(encryptor.needs_reencryption(), "the key was rotated meanwhile");
    encryptor.finish_reencryption(new).unwrap();
    assert!(!encryptor.needs_reencryption() && keys.count() == 1);
    assert_eq!(encryptor.decrypt(b"a", &ciphertext).unwrap_err().kind(), std::io::ErrorKind::NotFound);

    // An external tool puts a new key before the old one.
    let text = Keyring::parse(&keys.read().unwrap().unwrap()).unwrap().with_primary(Key::new([3; 32])).to_text();
    keys.write(&text).unwrap();
    let encryptor = open(directory.path(), &keys).unwrap();
    assert!(encryptor.needs_reencryption() && encryptor.primary_key_id() == Some(Key::new([3; 32]).id));
    // The number of keys is limited.
    let rotations = (0..20).take_while(|_| encryptor.rotate().is_ok()).count();
    assert!((3..10).contains(&rotations), "{rotations}");
}

#[test]
fn snapshot_receiver_decrypts_with_sender_keys() {
    let sender_dir = tempfile::tempdir().unwrap();
    let receiver_dir = tempfile::tempdir().unwrap();
    let sender = open(sender_dir.path(), &Arc::default()).unwrap();
    let receiver = open(receiver_dir.path(), &Arc::default()).unwrap();

    let mut ciphertext = Vec::new();
    sender.encrypt(b"a", b"text", &mut ciphertext).unwrap();
    assert!(receiver.decrypt(b"a", &ciphertext).is_err());

    let (combined, settled) = receiver.with_peer_keys(&sender.export_keys().unwrap()).unwrap();
    assert!(!settled);
    assert_eq!(combined.decrypt(b"a", &ciphertext).unwrap(), b"text");
    assert_eq!(combined.primary_key_id(), receiver.primary_key_id());

    let exported: (Vec<[u8; 32]>, bool) = decode(&sender.export_keys().unwrap()).unwrap();
    assert_eq!(exported.0.len(), 1);
}
