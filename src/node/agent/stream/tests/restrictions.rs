//! Tests that neither a restore nor a damaged cache lifts a pod's restrictions.

use super::desired::{object, open, welcome};
use crate::stream::DesiredState;
use parking_lot::RwLock;
use raftsman_api::isolation::{POLICIES, TENANT_POLICY};
use raftsman_config::Role;
use raftsman_network::interface::policy::Isolation;
use raftsman_node_objects::cache::{Change, Losses, ObjectCache, PolicyTracker, is_tenant_pod};
use raftsman_pki::{HostIdentity, REVOCATIONS};
use raftsman_proto::v1::{Put, Synced};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const POLICY_FILE: &str = "raftsman.io~policies/ns/policy";
const RECORD_FILE: &str = "raftsman.io~restrictions/ns/web";

fn pod(name: &str) -> Put {
    object("pods", "ns", name, json!({"metadata": {"namespace": "ns", "name": name, "uid": name}}))
}

fn policy(rules: Value) -> Put {
    object(POLICIES, "ns", "policy", rules)
}

fn deny_ingress() -> Put {
    policy(json!({"ingress": []}))
}

fn allow_ingress() -> Put {
    policy(json!({"ingress": [{}]}))
}

fn ingress_denied() -> Isolation {
    Isolation { ingress: Some(Vec::new()), ..Isolation::default() }
}

fn full_sync(desired: &mut DesiredState, epoch: u64, revision: u64, objects: Vec<Put>) {
    desired.disconnected();
    desired.connected(&welcome(epoch), 1);
    objects.into_iter().for_each(|put| desired.put(put));
    desired.synced(&Synced { revision });
}

/// Leaves the cache of an agent that ran pod `web` under a policy that denies all ingress.
async fn write_cache(dir: &Path) {
    let (mut desired, ..) = open(dir);
    full_sync(&mut desired, 0, 50, vec![deny_ingress(), pod("web")]);
    desired.flush().await;
}

/// What the network is told about a pod.
fn isolation(objects: &RwLock<ObjectCache>, uid: &str) -> Isolation {
    let pods = PolicyTracker::default().update(objects).pods;
    let (_, isolation) = pods.into_iter().find(|(other, _)| other == uid).unwrap();
    Isolation::clone(&isolation.unwrap())
}

fn may_start(objects: &RwLock<ObjectCache>) -> bool {
    let objects = objects.read();
    objects.pods().all(|(_, pod)| objects.knows_restrictions(pod))
}

#[tokio::test]
async fn an_orphan_keeps_its_policies_whatever_the_masters_send() {
    // A restore, and a rollback of the masters' disks.
    for (epoch, revision) in [(7, 1000), (0, 20)] {
        for restored in [vec![], vec![allow_ingress(), pod("other")]] {
            let dir = tempfile::tempdir().unwrap();
            write_cache(dir.path()).await;

            let (mut desired, objects, _events) = open(dir.path());
            desired.connected(&welcome(epoch), 1);
            restored.iter().for_each(|put| desired.put(put.clone()));
            assert_eq!(isolation(&objects, "web"), ingress_denied(), "during the sync");

            desired.synced(&Synced { revision });
            assert_eq!(isolation(&objects, "web"), ingress_denied(), "after the sync");
            desired.flush().await;

            let (mut desired, objects, _events) = open(dir.path());
            assert_eq!(isolation(&objects, "web"), ingress_denied(), "after a restart");
            full_sync(&mut desired, epoch, revision, restored);
            assert_eq!(isolation(&objects, "web"), ingress_denied(), "after the next sync");
        }
    }
}

#[tokio::test]
async fn an_orphans_policies_apply_to_no_other_pod() {
    let dir = tempfile::tempdir().unwrap();
    write_cache(dir.path()).await;

    let (mut desired, objects, _events) = open(dir.path());
    full_sync(&mut desired, 7, 1000, vec![pod("other")]);
    assert_eq!(isolation(&objects, "other"), Isolation::default());
}

#[tokio::test]
async fn an_orphan_stays_a_tenant_and_can_only_gain_restrictions() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, objects, _events) = open(dir.path());
    let tenant = object(POLICIES, "ns", TENANT_POLICY, json!({"defaultIngress": []}));
    full_sync(&mut desired, 0, 50, vec![tenant, pod("web")]);
    let before = isolation(&objects, "web");
    assert_eq!(before.tenant.as_deref(), Some("ns"));

    full_sync(&mut desired, 7, 1000, vec![policy(json!({"ingress": [{}], "egress": []}))]);
    assert_eq!(isolation(&objects, "web"), Isolation { egress: Some(Vec::new()), ..before });

    let objects = objects.read();
    assert!(is_tenant_pod(objects.pods().next().unwrap().1, &objects));
}

#[tokio::test]
async fn a_later_policy_closes_an_orphan() {
    let tenant = object(POLICIES, "ns", TENANT_POLICY, json!({"defaultIngress": [{}]}));

    for before in [allow_ingress(), tenant] {
        let dir = tempfile::tempdir().unwrap();
        let (mut desired, objects, _events) = open(dir.path());
        full_sync(&mut desired, 0, 50, vec![before.clone(), pod("web")]);
        full_sync(&mut desired, 7, 1000, vec![before]);
        assert_ne!(isolation(&objects, "web").ingress, Some(Vec::new()));

        desired.put(deny_ingress());
        desired.synced(&Synced { revision: 1001 });
        assert_eq!(isolation(&objects, "web").ingress, Some(Vec::new()));
    }
}

#[tokio::test]
async fn a_lost_or_outdated_revocation_admits_no_host_until_the_next_sync() {
    const FILE: &str = "raftsman.io~revocations/_/node.revoked";
    let lose: fn(&Path) = |dir| fs::remove_file(dir.join(FILE)).unwrap();
    let revert: fn(&Path) = |dir| fs::write(dir.join(FILE), r#"{"issuedUntil": 1}"#).unwrap();
    let lose_all: fn(&Path) = |dir| fs::remove_dir_all(dir).unwrap();

    let revocation = || vec![object(REVOCATIONS, "", "node.revoked", json!({"issuedUntil": 9}))];
    let admitted = |objects: &RwLock<ObjectCache>| {
        ["revoked", "other"].map(|name| {
            let host = HostIdentity { name: name.to_owned(), roles: vec![Role::Node], issued_at: 5, addresses: vec![] };
            objects.read().check_host(&host, Role::Node).is_ok()
        })
    };

    for damage in [lose, revert, lose_all] {
        let dir = tempfile::tempdir().unwrap();
        let (mut desired, ..) = open(dir.path());
        full_sync(&mut desired, 0, 50, revocation());
        desired.flush().await;
        assert_eq!(admitted(&open(dir.path()).1), [false, true], "an intact cache needs no master");

        damage(dir.path());
        let (mut desired, objects, _events) = open(dir.path());
        assert_eq!(admitted(&objects), [false, false]);

        full_sync(&mut desired, 0, 60, revocation());
        assert_eq!(admitted(&objects), [false, true]);
    }
}

#[tokio::test]
async fn a_lost_node_closes_the_egress_of_tenants_until_the_next_sync() {
    let dir = tempfile::tempdir().unwrap();
    let tenant = object(POLICIES, "ns", TENANT_POLICY, json!({"defaultIngress": []}));
    let all = vec![tenant, pod("web"), object("nodes", "", "n2", json!({"metadata": {"name": "n2"}}))];
    let (mut desired, ..) = open(dir.path());
    full_sync(&mut desired, 0, 50, all.clone());
    desired.flush().await;
    assert_eq!(isolation(&open(dir.path()).1, "web").egress, None);

    fs::remove_file(dir.path().join("nodes/_/n2")).unwrap();
    let (mut desired, objects, _events) = open(dir.path());
    assert_eq!(isolation(&objects, "web").egress, Some(Vec::new()));

    full_sync(&mut desired, 0, 60, all);
    assert_eq!(isolation(&objects, "web").egress, None);
}

#[tokio::test]
async fn an_optional_secret_that_cannot_be_decrypted_is_not_absent() {
    let volume = json!({"name": "v", "secret": {"secretName": "s", "optional": true}});
    let metadata = json!({"namespace": "ns", "name": "web", "uid": "web"});
    let pod =
        object("pods", "ns", "web", json!({"metadata": metadata, "spec": {"containers": [], "volumes": [volume]}}));
    let secret = object("secrets", "ns", "s", json!({"metadata": {"name": "s"}}));
    let awaited = |objects: &RwLock<ObjectCache>| {
        let objects = objects.read();
        objects.pods().find_map(|(_, pod)| objects.unreadable_reference(pod))
    };

    // The masters still have it, or it was deleted meanwhile.
    for later in [vec![pod.clone(), secret.clone()], vec![pod.clone()]] {
        let dir = tempfile::tempdir().unwrap();
        let (mut desired, ..) = open(dir.path());
        desired.cache.set_cluster_level(5);
        full_sync(&mut desired, 0, 50, vec![pod.clone(), secret.clone()]);
        desired.flush().await;

        // This cache's key ended with the previous one.
        let (mut desired, objects, _events) = open(dir.path());
        assert_eq!(awaited(&objects).as_deref(), Some(r#"secret "s""#));

        full_sync(&mut desired, 0, 60, later);
        assert_eq!(awaited(&objects), None);
    }
}

#[tokio::test]
async fn an_optional_object_whose_file_is_lost_is_not_absent() {
    let volumes = json!([
        {"name": "s", "secret": {"secretName": "s", "optional": true}},
        {"name": "c", "configMap": {"name": "c", "optional": true}},
        {"name": "none", "configMap": {"name": "none", "optional": true}},
    ]);
    let metadata = json!({"namespace": "ns", "name": "web", "uid": "web"});
    let all = vec![
        object("pods", "ns", "web", json!({"metadata": metadata, "spec": {"containers": [], "volumes": volumes}})),
        object("secrets", "ns", "s", json!({"metadata": {"name": "s"}})),
        object("configmaps", "ns", "c", json!({"metadata": {"name": "c"}})),
    ];
    let awaited = |objects: &RwLock<ObjectCache>| {
        let objects = objects.read();
        objects.pods().find_map(|(_, pod)| objects.unreadable_reference(pod))
    };

    for (file, expected) in [("secrets/ns/s", r#"secret "s""#), ("configmaps/ns/c", r#"configmap "c""#)] {
        let dir = tempfile::tempdir().unwrap();
        let (mut desired, ..) = open(dir.path());
        full_sync(&mut desired, 0, 50, all.clone());
        desired.flush().await;
        assert_eq!(awaited(&open(dir.path()).1), None, "an intact cache needs no master");

        fs::remove_file(dir.path().join(file)).unwrap();
        let (mut desired, objects, _events) = open(dir.path());
        assert_eq!(awaited(&objects).as_deref(), Some(expected));

        // Nothing else would wake a pod that waits for an object which does not exist.
        let changes = open(dir.path()).1.write().set_losses(Losses::default());
        assert!(changes.contains(&Change::ConfigMap(("ns".to_owned(), "none".to_owned()))), "{changes:?}");

        full_sync(&mut desired, 0, 60, all.clone());
        assert_eq!(awaited(&objects), None);
    }
}

#[tokio::test]
async fn a_torn_or_lost_policy_opens_nothing() {
    let tear: fn(&Path) = |path| fs::write(path, "").unwrap();
    let lose: fn(&Path) = |path| fs::remove_file(path).unwrap();

    for damage in [tear, lose] {
        let dir = tempfile::tempdir().unwrap();
        write_cache(dir.path()).await;

        damage(&dir.path().join(POLICY_FILE));
        let (_desired, objects, _events) = open(dir.path());
        assert_eq!((isolation(&objects, "web"), may_start(&objects)), (ingress_denied(), true));

        damage(&dir.path().join(RECORD_FILE));
        damage(&dir.path().join("position.json"));
        let (mut desired, objects, _events) = open(dir.path());
        let closed = Isolation { ingress: Some(Vec::new()), egress: Some(Vec::new()), tenant: Some("ns".to_owned()) };
        assert_eq!((isolation(&objects, "web"), may_start(&objects)), (closed, false));

        let mut tracker = PolicyTracker::default();
        tracker.update(&objects);
        tracker.is_synced = true;
        full_sync(&mut desired, 0, 60, vec![pod("web")]);
        assert_eq!(tracker.update(&objects).pods, [("web".to_owned(), Some(Isolation::default().into()))]);
        assert!(may_start(&objects));
    }
}

#[tokio::test]
async fn a_rejected_policy_closes_its_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let (mut desired, objects, _events) = open(dir.path());
    full_sync(&mut desired, 0, 50, vec![allow_ingress(), pod("web")]);

    desired.put(policy(json!({"ingress": [{"peers": [{"unknown": 1}]}]})));
    desired.synced(&Synced { revision: 51 });
    assert_eq!(isolation(&objects, "web"), Isolation { egress: Some(Vec::new()), ..ingress_denied() });
}

#[tokio::test]
async fn the_cache_of_release_0_2_0_gets_records_from_its_policies() {
    let dir = tempfile::tempdir().unwrap();
    write_cache(dir.path()).await;
    fs::remove_file(dir.path().join(RECORD_FILE)).unwrap();
    fs::write(dir.path().join("position.json"), r#"{"revision": 50, "masters": ["10.0.0.1:6444"]}"#).unwrap();

    let (desired, objects, _events) = open(dir.path());
    assert_eq!((isolation(&objects, "web"), may_start(&objects)), (ingress_denied(), true));
    desired.flush().await;
    assert!(dir.path().join(RECORD_FILE).exists());
}
