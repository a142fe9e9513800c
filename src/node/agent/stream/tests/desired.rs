//! Tests for applying and persisting the desired state.

use crate::stream::{Cache, DesiredState, SyncEvent};
use parking_lot::RwLock;
use raftsman_node_objects::cache::{Change, Name, ObjectCache};
use raftsman_proto::batch::{BatchWriter, Update, bucket_of};
use raftsman_proto::v1::master_message::Message;
use raftsman_proto::v1::{Batch, Delete, MasterList, Put, Synced, UnchangedBuckets, Welcome};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;

fn name(name: &str) -> Name {
    ("ns".to_owned(), name.to_owned())
}

pub(super) fn open(dir: &Path) -> (DesiredState, Arc<RwLock<ObjectCache>>, mpsc::UnboundedReceiver<SyncEvent>) {
    let objects = Arc::default();
    let (sender, events) = mpsc::unbounded_channel();
    (DesiredState::new("n1", Cache::open(dir.to_owned()).unwrap(), Arc::clone(&objects), sender), objects, events)
}

fn put(resource: &str, name: &str, revision: u64) -> Put {
    let json = format!(r#"{{"metadata": {{"name": "{name}", "namespace": "ns", "uid": "{name}"}}}}"#);
    Put {
        resource: resource.to_owned(),
        namespace: "ns".to_owned(),
        name: name.to_owned(),
        revision,
        json: json.into(),
    }
}

pub(super) fn welcome(epoch: u64) -> Welcome {
    Welcome { epoch, masters: vec!["10.0.0.1:6444".to_owned()], voters: 1, origin: None }
}

fn pods(objects: &RwLock<ObjectCache>) -> Vec<String> {
    objects.read().pods().map(|(name, _)| name.1.clone()).collect()
}

#[tokio::test]
async fn state_survives_restart_and_secrets_are_private() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, ..) = open(dir.path());

    desired.connected(&welcome(3), 1);
    desired.put(put("pods", "a", 5));
    desired.put(put("pods", "b", 6));
    desired.put(put("secrets", "s", 7));
    desired.put(put("discovery.k8s.io/endpointslices", "e", 8));
    desired.delete(Delete {
        resource: "pods".to_owned(),
        namespace: "ns".to_owned(),
        name: "b".to_owned(),
        revision: 9,
    });
    desired.synced(&Synced { revision: 10 });

    let masters = vec!["10.0.0.1:6444".to_owned(), "10.0.0.4:6444".to_owned()];
    desired.update_masters(&MasterList { masters, voters: 1 });
    desired.flush().await;

    let mode = std::fs::metadata(dir.path().join("secrets/ns/s")).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o600);

    std::fs::write(dir.path().join("pods/ns/broken"), "{").unwrap();
    let (desired, objects, _events) = open(dir.path());
    assert_eq!(pods(&objects), ["a"]);
    assert!(objects.read().secret("ns", "s").is_some());
    let position = desired.position();
    assert_eq!((position.revision, position.epoch), (10, 3));
    assert_eq!((position.masters.len(), position.voters), (2, 1));
}

#[tokio::test]
async fn a_namespace_leaves_the_disk_with_its_last_object() {
    let dir = tempfile::tempdir().unwrap();
    let cache = Cache::open(dir.path().to_owned()).unwrap();
    let namespace = dir.path().join("pods/ns");

    cache.put("pods", &name("a"), "{}".into());
    cache.put("pods", &name("b"), "{}".into());
    cache.remove("pods", &name("a"));
    cache.flush().await;
    assert!(namespace.join("b").exists());

    cache.remove("pods", &name("b"));
    cache.flush().await;
    assert!(!namespace.exists());

    cache.put_durably("pods", &name("c"), "{}".into());
    cache.flush().await;
    assert!(namespace.join("c").exists());
}

#[tokio::test]
async fn a_new_agent_removes_empty_namespaces() {
    let dir = tempfile::tempdir().unwrap();
    let namespace = dir.path().join("pods/deleted");
    std::fs::create_dir_all(&namespace).unwrap();

    let (desired, ..) = open(dir.path());
    desired.flush().await;

    assert!(!namespace.exists());
}

#[tokio::test]
async fn only_a_complete_sync_removes_absent_objects() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, objects, mut events) = open(dir.path());

    desired.connected(&welcome(1), 1);
    desired.put(put("pods", "a", 1));
    desired.put(put("pods", "b", 2));
    assert!(events.try_recv().is_err(), "changes were published before the sync completed");

    desired.synced(&Synced { revision: 2 });
    assert_eq!(events.try_recv().unwrap(), SyncEvent::Changed(vec![Change::Pod(name("a")), Change::Pod(name("b"))]));
    assert_eq!(events.try_recv().unwrap(), SyncEvent::Synced(1));

    // An interrupted sync removes nothing.
    desired.disconnected();
    desired.connected(&welcome(1), 1);
    desired.put(put("pods", "b", 2));
    desired.disconnected();
    assert_eq!(pods(&objects), ["a", "b"]);

    desired.connected(&welcome(1), 1);
    desired.put(put("pods", "b", 2));
    desired.synced(&Synced { revision: 4 });
    assert_eq!(pods(&objects), ["b"]);

    // A later `Synced` does not remove other objects.
    desired.put(put("pods", "c", 5));
    desired.synced(&Synced { revision: 5 });
    assert_eq!(pods(&objects), ["b", "c"]);
}

#[tokio::test]
async fn unknown_pods_survive_restore_until_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, objects, mut events) = open(dir.path());

    desired.connected(&welcome(1), 1);
    desired.put(put("pods", "a", 50));
    desired.put(put("services", "s", 51));
    desired.synced(&Synced { revision: 51 });
    desired.disconnected();

    for _ in 0..2 {
        desired.connected(&welcome(2), 1);
        desired.synced(&Synced { revision: 7 });
        desired.disconnected();
    }
    assert_eq!(pods(&objects), ["a"]);
    assert_eq!(objects.read().services().count(), 0);

    while events.try_recv().is_ok() {}
    desired.gone("a".to_owned());
    assert!(events.try_recv().is_err(), "an orphaned pod was reported as gone");

    desired.connected(&welcome(2), 1);
    desired.delete(Delete {
        resource: "pods".to_owned(),
        namespace: "ns".to_owned(),
        name: "a".to_owned(),
        revision: 8,
    });
    desired.synced(&Synced { revision: 8 });
    assert!(pods(&objects).is_empty());
}

pub(super) fn object(resource: &str, namespace: &str, name: &str, json: Value) -> Put {
    Put { namespace: namespace.to_owned(), json: json.to_string().into(), ..put(resource, name, 1) }
}

/// A node that has synced pod `a`, which needs Secret `s`, at revision 50 of an epoch.
fn with_pod(dir: &Path, epoch: u64) -> (DesiredState, Arc<RwLock<ObjectCache>>, mpsc::UnboundedReceiver<SyncEvent>) {
    let (mut desired, objects, mut events) = open(dir);
    desired.connected(&welcome(epoch), 1);
    let spec = json!({"nodeName": "n1", "containers": [], "imagePullSecrets": [{"name": "s"}]});
    desired.put(object("pods", "ns", "a", json!({"metadata": {"namespace": "ns", "uid": "a"}, "spec": spec})));
    desired.put(put("secrets", "s", 1));
    desired.synced(&Synced { revision: 50 });
    desired.disconnected();
    while events.try_recv().is_ok() {}
    (desired, objects, events)
}

#[tokio::test]
async fn a_first_restore_and_a_rollback_keep_unknown_pods() {
    for (epoch, revision, kept) in [(7, 1000, true), (0, 20, true), (0, 60, false)] {
        let dir = tempfile::tempdir().unwrap();
        let (mut desired, objects, _events) = with_pod(dir.path(), 0);
        desired.connected(&welcome(epoch), 1);
        desired.synced(&Synced { revision });
        let survivors = (pods(&objects).len(), objects.read().secret("ns", "s").is_some());
        assert_eq!(survivors, (usize::from(kept), kept), "epoch {epoch}, revision {revision}");
        assert_eq!((desired.position().epoch, desired.position().revision), (epoch, revision));
    }
}

#[tokio::test]
async fn an_interrupted_sync_hides_no_restore_even_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, ..) = with_pod(dir.path(), 3);

    desired.connected(&welcome(7), 1);
    desired.put(put("services", "web", 1000));
    desired.disconnected();
    desired.flush().await;

    let (mut desired, objects, mut events) = open(dir.path());
    desired.connected(&welcome(7), 1);
    // The response to a status report may overtake the sync.
    desired.gone("a".to_owned());
    desired.synced(&Synced { revision: 1000 });
    assert_eq!(pods(&objects), ["a"]);
    assert!(std::iter::from_fn(|| events.try_recv().ok()).all(|event| event != SyncEvent::Gone("a".to_owned())));
}

#[tokio::test]
async fn an_orphaned_pod_ends_only_when_its_node_object_names_its_uid() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, objects, _events) = with_pod(dir.path(), 0);

    desired.connected(&welcome(7), 1);
    desired.synced(&Synced { revision: 1000 });
    desired.delete(Delete {
        resource: "services".to_owned(),
        namespace: "ns".to_owned(),
        name: "a".to_owned(),
        revision: 1001,
    });

    for (order, kept) in [("other", true), ("other,a", false)] {
        let annotations = json!({raftsman_api::orphans::REMOVE_PODS_ANNOTATION: order});
        desired.put(object("nodes", "", "n1", json!({"metadata": {"annotations": annotations}})));
        desired.synced(&Synced { revision: 1002 });

        let objects = objects.read();
        let left = [objects.pod(&name("a")).is_some(), objects.secret("ns", "s").is_some()];
        assert_eq!((left, objects.freshness.orphaned_pods.len()), ([kept; 2], usize::from(kept)), "{order}");
    }
}

#[tokio::test]
async fn volumes_are_current_only_on_the_stream_that_sent_them() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, objects, _events) = open(dir.path());
    let current = || {
        let objects = objects.read();
        (objects.freshness.epoch, objects.current_volumes().count())
    };

    desired.connected(&welcome(7), 1);
    desired.put(object("persistentvolumes", "", "pv", json!({})));
    assert_eq!(current().0, None);
    desired.synced(&Synced { revision: 1 });
    assert_eq!(current(), (Some(7), 1));

    desired.put(object("persistentvolumes", "", "pv", json!({"spec": 3})));
    assert_eq!(current(), (Some(7), 0), "the earlier version of an unreadable volume is stale");

    desired.put(object("persistentvolumes", "", "pv", json!({})));
    desired.disconnected();
    assert_eq!(current(), (None, 0));
}

#[tokio::test]
async fn a_delete_order_that_returns_with_a_rollback_is_void_also_after_a_restart() {
    let volume = |revision: u64, policy: &str| {
        let annotations = json!({raftsman_api::volumes::DELETE_ORDER: "0/c"});
        let json = json!({
            "metadata": {"uid": "v", "resourceVersion": revision.to_string(), "annotations": annotations},
            "spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": {"uid": "c"}},
            "status": {"phase": "Released"},
        });
        Put { revision, ..object("persistentvolumes", "", "pv", json) }
    };

    // The node has seen the volume at revision 40, and the cluster at 50.
    for (ordered_at, revision, void) in [(45, 46, true), (10, 60, true), (55, 60, false)] {
        let dir = tempfile::tempdir().unwrap();
        let runs = [(volume(40, "Retain"), 50, false), (volume(ordered_at, "Delete"), revision, void)];
        for (put, revision, void) in runs.into_iter().chain([(volume(ordered_at, "Delete"), 70, void)]) {
            let (mut desired, objects, _events) = open(dir.path());
            desired.connected(&welcome(0), 1);
            desired.put(put);
            desired.synced(&Synced { revision });
            desired.flush().await;
            assert_eq!(objects.read().freshness.void_orders.contains("v"), void, "{ordered_at} at {revision}");
        }
    }
}

#[tokio::test]
async fn a_recycle_order_counts_only_when_synced_in_its_epoch_and_not_rolled_back() {
    use raftsman_api::volumes::{RECYCLE_EPOCH, SCRUBBED_BY};

    let volume = |phase: &str| {
        let json = json!({
            "metadata": {"uid": "v", "annotations": {SCRUBBED_BY: "n1", RECYCLE_EPOCH: "3"}},
            "spec": {"persistentVolumeReclaimPolicy": "Recycle", "claimRef": {"uid": "c"}},
            "status": {"phase": phase},
        });
        object("persistentvolumes", "", "pv", json)
    };

    // The node has seen revision 50 of epoch 3.
    for (epoch, revision, current, void) in [(3, 60, true, false), (7, 1000, false, false), (3, 20, true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let (mut desired, objects, _events) = with_pod(dir.path(), 3);
        let is_void = || objects.read().freshness.void_orders.contains("v");

        desired.connected(&welcome(epoch), 1);
        desired.put(volume("Released"));
        assert!(!objects.read().has_current_recycle_order("pv"), "the sync is incomplete");

        // The full sync, then an unrelated change.
        for revision in [revision, revision + 1] {
            desired.synced(&Synced { revision });
            let is_current = objects.read().has_current_recycle_order("pv");
            assert_eq!((is_current, is_void()), (current, void), "epoch {epoch}, revision {revision}");
        }

        desired.put(volume("Failed"));
        desired.synced(&Synced { revision: revision + 2 });
        assert!(!is_void(), "the volume's next order is valid");
    }
}

fn batch(puts: &[Put]) -> Batch {
    let mut writer = BatchWriter::default();
    writer.add_bucket(0, 1, puts.iter().cloned().map(Update::Put));
    writer.finish().remove(0)
}

#[tokio::test]
async fn unchanged_buckets_survive_a_full_sync_and_batches_never_cover_the_own_node() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, objects, _events) = open(dir.path());
    let nodes = || objects.read().nodes().map(|(name, _)| name.clone()).collect::<Vec<_>>();
    let all = ["deleted", "kept", "own"].map(|name| put("nodes", name, 1));
    desired.connected(&welcome(1), 1);
    desired.batch(&batch(&all), "own").unwrap();
    assert_eq!(nodes(), ["deleted", "kept"]);
    desired.put(put("nodes", "own", 1));
    desired.put(put("secrets", "s", 1));
    desired.synced(&Synced { revision: 1 });
    desired.disconnected();

    desired.connected(&welcome(1), 1);
    let buckets = [("nodes", "kept"), ("nodes", "own"), ("secrets", "s")];
    let buckets = buckets.map(|(resource, name)| bucket_of(resource, "ns", name)).to_vec();
    desired.unchanged_buckets(&UnchangedBuckets { resources: vec!["nodes".to_owned()], buckets }, "own");
    desired.synced(&Synced { revision: 2 });
    assert_eq!(nodes(), ["kept"]);
    assert!(objects.read().secret("ns", "s").is_none());
}

#[tokio::test]
async fn invalid_batch_is_rejected_and_clears_the_digests() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, ..) = open(dir.path());
    let valid = batch(&[put("services", "s", 1)]);
    for size in [valid.size - 1, valid.size + 1, u32::MAX] {
        desired.bucket_digests.observe(&Message::Batch(valid.clone()));
        assert!(!desired.bucket_digests.offer().is_empty());
        assert!(desired.batch(&Batch { size, ..valid.clone() }, "own").is_err());
        assert!(desired.bucket_digests.offer().is_empty());
    }
}
