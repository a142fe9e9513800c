use super::{SecretCipher, move_keys, network_key_path};
use crate::stream::Cache;
use futures::FutureExt as _;
use raftsman_config::HostConfig;
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

const SECRET: &[u8] = br#"{"data": {"password": "planted"}}"#;

fn config(root: &Path, pki_dir: &str) -> HostConfig {
    let config = json!({
        "cluster": "c", "clusterId": "c", "name": "n1", "roles": ["node"], "address": "192.0.2.2", "masters": [],
        "dataDir": root.join("data"), "pki": { "dir": root.join(pki_dir) },
    });

    HostConfig::parse(config.to_string().as_bytes()).unwrap()
}

fn open_cache(config: &HostConfig) -> Cache {
    Cache::open(config.data_dir.clone()).unwrap().with_cipher(Arc::new(SecretCipher::open(config)))
}

fn put(cache: &Cache, name: &str) {
    cache.put("secrets", &("ns".to_owned(), name.to_owned()), SECRET.into());
}

fn is_revealed(config: &HostConfig, name: &str) -> bool {
    String::from_utf8_lossy(&fs::read(config.data_dir.join("secrets/ns").join(name)).unwrap()).contains("planted")
}

fn loaded(cache: &Cache) -> Vec<Vec<u8>> {
    cache.load().1.into_iter().map(|object| object.json).collect()
}

#[test]
fn key_is_private_and_outside_the_data_dir() {
    for (pki_dir, key_file) in [("etc/pki", "etc/pki/secrets.key"), ("data/pki", "data.keys/secrets.key")] {
        let root = tempfile::tempdir().unwrap();
        SecretCipher::open(&config(root.path(), pki_dir)).enable();

        assert_eq!(fs::metadata(root.path().join(key_file)).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!root.path().join("data").exists());
    }
}

#[test]
fn unusable_pki_dir_does_not_cost_the_key() {
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("file"), "").unwrap();
    let config = config(root.path(), "file/pki");
    let path = root.path().join("token");

    let cipher = SecretCipher::open(&config);
    cipher.enable();
    cipher.write(&path, SECRET).unwrap();

    assert_eq!(SecretCipher::open(&config).read(&path).unwrap(), SECRET);
}

#[test]
fn key_that_failed_to_be_saved_is_saved_with_the_next_file() {
    let root = tempfile::tempdir().unwrap();
    let config = config(root.path(), "data/pki");
    let (obstacle, path) = (root.path().join("data.keys"), root.path().join("token"));
    fs::write(&obstacle, "").unwrap();
    let cipher = SecretCipher::open(&config);
    cipher.enable();

    fs::remove_file(obstacle).unwrap();
    cipher.write(&path, SECRET).unwrap();

    assert_eq!(SecretCipher::open(&config).read(&path).unwrap(), SECRET);
}

#[tokio::test]
async fn cached_secrets_are_encrypted_from_level_5_and_open_without_masters() {
    let root = tempfile::tempdir().unwrap();
    let config = config(root.path(), "pki");

    let cache = open_cache(&config);
    cache.set_cluster_level(4);
    put(&cache, "old");
    cache.flush().await;
    assert!(is_revealed(&config, "old"), "the previous release must be able to read it");

    cache.set_cluster_level(5);
    put(&cache, "new");
    cache.flush().await;
    assert!(!is_revealed(&config, "old") && !is_revealed(&config, "new"));

    let after_boot = open_cache(&config);
    assert_eq!(loaded(&after_boot), [SECRET, SECRET]);
    put(&after_boot, "later");
    after_boot.flush().await;
    assert!(!is_revealed(&config, "later"));
}

#[tokio::test]
async fn key_of_an_earlier_cluster_does_not_begin_encryption() {
    let root = tempfile::tempdir().unwrap();
    let config = config(root.path(), "pki");
    let cache = open_cache(&config);
    cache.set_cluster_level(5);
    cache.flush().await;
    assert!(open_cache(&config).cipher().is_enabled(), "a boot without masters");

    fs::remove_dir_all(&config.data_dir).unwrap();
    let cache = open_cache(&config);
    cache.set_cluster_level(4);
    put(&cache, "s");
    cache.flush().await;
    assert!(is_revealed(&config, "s"), "the previous release must be able to read it");
}

#[tokio::test]
async fn lost_or_damaged_key_costs_only_the_copies() {
    for damage in [fs::remove_file, |key_file| fs::write(key_file, "torn")] {
        let root = tempfile::tempdir().unwrap();
        let config = config(root.path(), "pki");
        let cache = open_cache(&config);
        cache.set_cluster_level(5);
        put(&cache, "s");
        cache.flush().await;

        damage(root.path().join("pki/secrets.key")).unwrap();
        let cache = open_cache(&config);
        assert_eq!(loaded(&cache), [b""], "the Secret is known to exist");

        put(&cache, "s");
        cache.flush().await;
        assert!(!is_revealed(&config, "s"));
        assert_eq!(loaded(&open_cache(&config)), [SECRET]);
    }
}

#[test]
fn file_is_converted_once_and_a_torn_one_is_an_error() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("token");
    let cipher = SecretCipher::default();
    cipher.write(&path, SECRET).unwrap();

    cipher.enable();
    cipher.encrypt_file(&path).unwrap();
    cipher.encrypt_file(&path).unwrap();
    assert_eq!(cipher.read(&path).unwrap(), SECRET);

    let stored = fs::read(&path).unwrap();
    assert!(SecretCipher::is_encrypted(&stored));
    for length in [20, stored.len() - 1] {
        fs::write(&path, &stored[..length]).unwrap();
        assert!(cipher.read(&path).is_err(), "{length}");
    }
}

#[tokio::test]
async fn keys_leave_the_data_dir_only_with_the_start_of_encryption() {
    let root = tempfile::tempdir().unwrap();
    let config = config(root.path(), "data/pki");
    let key = config.pki.dir.join("host.key");
    raftsman_pki::write_private(&key, "key").unwrap();
    raftsman_pki::write_key_file(&network_key_path(&config), [0xff; 32]).unwrap();

    let cipher = Arc::new(SecretCipher::open(&config));
    let mut moving = Box::pin(move_keys(Arc::clone(&cipher), config.clone()));
    assert!(moving.as_mut().now_or_never().is_none());
    assert!(!key.is_symlink());

    cipher.enable();
    moving.await;
    assert_eq!(fs::read_link(&key).unwrap(), root.path().join("data.keys/host.key"));
    assert!(network_key_path(&config).is_symlink());
    assert_eq!(fs::read(root.path().join("data.keys/network-key")).unwrap(), [0xff; 32]);
}
