//! Tests for when a local-path directory is deleted and, above all, when it is not.

use super::access::{binding, named_claim, put};
use super::volumes::{Mounted, host, pod};
use crate::{Deletion, VolumeHost};
use nix::mount::MsFlags;
use parking_lot::RwLock;
use raftsman_api::volumes::{DELETE_ORDER, DIRECTORY_CREATED};
use raftsman_apimachinery::value::set;
use raftsman_node_objects::cache::ObjectCache;
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

/// Node `n1` in epoch 7, with the directory `pv`.
struct Fixture {
    root: tempfile::TempDir,
    host: Arc<VolumeHost>,
    cache: RwLock<ObjectCache>,
}

fn ordered_volume() -> Value {
    let mut volume = binding()["volume"].take();
    set(&mut volume, "metadata.annotations", json!({DELETE_ORDER: "7/c"}));
    set(&mut volume, "spec.persistentVolumeReclaimPolicy", "Delete");
    set(&mut volume, "status.phase", "Released");
    volume
}

impl Fixture {
    fn new(volumes: &[Value]) -> Self {
        let root = tempfile::Builder::new().prefix("with space").tempdir().unwrap();
        let fixture = Self { host: host(root.path()), root, cache: RwLock::default() };
        fs::create_dir_all(fixture.directory().join("sub")).unwrap();
        fixture.cache.write().freshness.epoch = Some(7);
        for volume in volumes {
            put(&fixture.cache, "persistentvolumes", volume);
            fixture.cache.write().freshness.volumes.insert(volume["metadata"]["name"].as_str().unwrap().to_owned());
        }
        fixture
    }

    fn directory(&self) -> PathBuf {
        self.host.local_path_dir.join("pv")
    }

    fn delete(&self) -> Vec<Result<Deletion, String>> {
        let outcomes = self.host.delete_ordered(&self.cache, "n1").into_iter();
        outcomes.map(|(_, outcome)| outcome.map_err(|error| error.to_string())).collect()
    }

    fn assert_kept(&self, reason: &str) {
        assert!(self.directory().join("sub").exists(), "{reason}");
    }

    /// Adds a running pod whose claim has lost the volume `pv`.
    fn add_user(&self) {
        let mut claim = binding()["claim"].take();
        set(&mut claim, "status.phase", "Lost");
        put(&self.cache, "persistentvolumeclaims", &claim);
        put(&self.cache, "pods", &serde_json::to_value(&*pod(named_claim())).unwrap());
    }
}

#[test]
fn an_order_deletes_the_directory_but_nothing_mounted_in_it() {
    let fixture = Fixture::new(&[ordered_volume()]);
    let disk = fixture.root.path().join("disk");
    let point = fixture.directory().join("sub");
    fs::create_dir_all(disk.join("data")).unwrap();
    nix::mount::mount(Some(&disk), &point, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
    let _mounted = Mounted(point);
    for _ in 0..2 {
        assert_eq!(fixture.delete(), [Ok(Deletion::Deleted)]);
    }
    assert!(!fixture.directory().exists() && disk.join("data").exists());
}

#[test]
fn nothing_is_remembered_of_a_deleted_directory() {
    let fixture = Fixture::new(&[ordered_volume()]);
    let token = fixture.host.restore_token_file(&fixture.directory());
    fs::create_dir_all(token.parent().unwrap()).unwrap();
    fs::write(&token, "token").unwrap();
    fixture.host.directories.lost.lock().insert(token.file_name().unwrap().to_str().unwrap().to_owned());

    assert_eq!(fixture.delete(), [Ok(Deletion::Deleted)]);
    assert!(!token.exists());
    assert!(fixture.host.directories.lost.lock().is_empty());
}

#[test]
fn only_a_current_order_for_this_node_deletes() {
    for (path, value) in [
        ("metadata.annotations", json!({})),
        ("metadata.annotations", json!({DELETE_ORDER: "6/c"})),
        ("spec.claimRef.uid", json!("next-claim")),
        ("spec.persistentVolumeReclaimPolicy", json!("Retain")),
        ("status.phase", json!("Bound")),
        ("spec.csi.volumeAttributes.node", json!("n2")),
        ("spec.csi.volumeHandle", json!("../local/pv")),
    ] {
        let mut volume = ordered_volume();
        set(&mut volume, path, value);
        let fixture = Fixture::new(&[volume]);
        fixture.delete();
        fixture.assert_kept(path);
    }

    let syncing = Fixture::new(&[ordered_volume()]);
    let cached = Fixture::new(&[ordered_volume()]);
    syncing.cache.write().freshness.epoch = None;
    cached.cache.write().freshness.volumes.clear();
    for fixture in [syncing, cached] {
        assert_eq!(fixture.delete(), []);
        fixture.assert_kept("the order is not current");
    }
}

#[test]
fn a_directory_that_another_volume_has_adopted_is_kept() {
    let mut adopter = binding()["volume"].take();
    set(&mut adopter, "metadata", json!({"name": "adopter", "uid": "w"}));
    let fixture = Fixture::new(&[ordered_volume(), adopter]);
    assert_eq!(fixture.delete(), [Ok(Deletion::SharedWith("adopter".to_owned()))]);
    fixture.assert_kept("shared");
}

#[test]
fn a_directory_that_a_pod_uses_is_kept() {
    let fixture = Fixture::new(&[ordered_volume()]);
    fixture.add_user();
    assert_eq!(fixture.delete(), [Err("directory pv is in use by pod ns/p".to_owned())]);
    fixture.assert_kept("in use");
}

#[test]
fn a_directory_that_is_mounted_in_another_mount_namespace_is_kept_until_that_ends() {
    let fixture = Fixture::new(&[ordered_volume()]);
    let point = fixture.root.path().join("container");
    fs::create_dir(&point).unwrap();

    let mut container = Command::new("unshare")
        .args(["--mount", "sh", "-c", r#"mount --bind "$0" "$1" && echo mounted && read -r _"#])
        .args([fixture.directory().join("sub"), point])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let started = BufReader::new(container.stdout.take().unwrap()).lines().next();

    let outcomes = fixture.delete();
    // Closes its stdin, which makes it exit.
    container.wait().unwrap();

    assert_eq!(started.unwrap().unwrap(), "mounted");
    assert!(outcomes[0].as_ref().unwrap_err().contains("still mounted"));
    fixture.assert_kept("mounted");

    assert_eq!(fixture.delete(), [Ok(Deletion::Deleted)]);
}

#[test]
fn a_directory_without_a_volume_is_reported_with_its_user() {
    let claimed = Fixture::new(&[binding()["volume"].take()]);
    assert!(claimed.host.find_orphans(&claimed.cache).unwrap().is_empty());
    let fixture = Fixture::new(&[]);
    fixture.add_user();
    fixture.cache.write().freshness.orphaned_pods.insert(("ns".to_owned(), "p".to_owned()));
    let orphans = fixture.host.find_orphans(&fixture.cache).unwrap();
    assert_eq!(orphans.summary(), "1 volume directory and 1 pod");
    assert_eq!((orphans.directories[0].used_by.as_deref(), orphans.pods[0].uid.as_str()), (Some("ns/p"), "u"));
    fixture.cache.write().freshness.epoch = None;
    assert_eq!(fixture.host.find_orphans(&fixture.cache), None);
}

#[test]
fn a_removed_orphan_is_reported_until_it_has_terminated() {
    let fixture = Fixture::new(&[]);
    fixture.add_user();
    fixture.cache.write().freshness.orphaned_pods.insert(("ns".to_owned(), "p".to_owned()));
    let directories = &fixture.host.directories;
    directories.pods_with_worker.lock().insert("u".to_owned());

    let running = fixture.host.find_orphans(&fixture.cache);
    directories.orphans.lock().clone_from(&running);
    assert_eq!(fixture.host.find_orphans(&fixture.cache), running, "listed once");

    let without_pod = Fixture::new(&[]);
    assert_eq!(fixture.host.find_orphans(&without_pod.cache), running);

    directories.pods_with_worker.lock().clear();
    let orphans = fixture.host.find_orphans(&without_pod.cache).unwrap();
    assert_eq!((orphans.pods.len(), orphans.directories[0].used_by.as_deref()), (0, None));
}

#[test]
fn an_order_from_before_a_rollback_is_finished_without_deleting() {
    let fixture = Fixture::new(&[ordered_volume()]);
    fixture.cache.write().freshness.void_orders.insert("v".to_owned());
    assert_eq!(fixture.delete(), [Ok(Deletion::Void)]);
    fixture.assert_kept("void");
}

#[test]
fn an_existing_directory_is_reported_until_the_api_records_it() {
    let unrecorded = |fixture: &Fixture| fixture.host.find_unrecorded(&fixture.cache, "n1").len();

    let fixture = Fixture::new(&[binding()["volume"].take()]);
    assert_eq!(unrecorded(&fixture), 1);

    fs::remove_dir_all(fixture.directory()).unwrap();
    assert_eq!(unrecorded(&fixture), 0);

    let mut recorded = binding()["volume"].take();
    set(&mut recorded, "metadata.annotations", json!({DIRECTORY_CREATED: "true"}));
    assert_eq!(unrecorded(&Fixture::new(&[recorded])), 0);
    assert_eq!(unrecorded(&Fixture::new(&[ordered_volume()])), 0);
}
