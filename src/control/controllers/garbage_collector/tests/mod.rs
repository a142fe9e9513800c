mod ownership;

use super::*;
use proptest::prelude::*;
use raftsman_reconciler::objects;
use raftsman_reconciler::testing::Cluster;
use raftsman_state::Key;
use raftsman_util::splitmix::SplitMix64;

fn object(name: &str, owners: &[(&str, &str, bool)]) -> Value {
    let owners: Vec<Value> = owners
        .iter()
        .map(|(name, uid, block)| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid, "blockOwnerDeletion": block})
        })
        .collect();
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "x", "uid": format!("uid-{name}"), "ownerReferences": owners},
    })
}

fn names(cluster: &Cluster) -> Vec<String> {
    cluster.names(&objects::CONFIG_MAPS)
}

fn key(name: &str) -> Key {
    Key::new(&objects::CONFIG_MAPS, "x", name)
}

/// owner ← child ← grandchild, the child blocking its owner's deletion.
fn family() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.put(object("owner", &[]));
    cluster.put(object("child", &[("owner", "uid-owner", true)]));
    cluster.put(object("grandchild", &[("child", "uid-child", true)]));
    cluster.put(object("unrelated", &[]));
    cluster
}

fn delete_owner(cluster: &mut Cluster, propagation: Propagation) {
    let owner = cluster.json(&key("owner"));
    cluster.delete(owner, None, Some(propagation));
}

#[test]
fn background_deletion_removes_all_descendants() {
    let mut cluster = family();
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(names(&cluster).len(), 4, "nothing is deleted while its owner exists");
    delete_owner(&mut cluster, Propagation::Background);
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(names(&cluster), ["unrelated"]);
}

/// Processes the keys affected by changes after `cursor`, in an order seeded by `seed`, until the queue is empty.
/// Returns the names in order of deletion.
fn drive(cluster: &mut Cluster, mut cursor: u64, seed: u64) -> Vec<String> {
    let mut rng = SplitMix64::new(seed);
    let mut queue = Vec::<Key>::new();
    let mut gone = Vec::new();

    loop {
        let view = cluster.view();
        for change in view.changes_after(&objects::CONFIG_MAPS, cursor).unwrap() {
            queue.extend(GarbageCollector.affected_keys(change, &view));
            gone.extend(change.deleted.then(|| change.key().name().to_owned()));
        }
        cursor = view.revision();

        if queue.is_empty() {
            return gone;
        }

        let key = queue.swap_remove(rng.below(queue.len() as u64) as usize);
        cluster.step(&GarbageCollector, &key);
    }
}

#[test]
fn foreground_deletion_starts_at_the_leaves() {
    for order in 0..20 {
        let mut cluster = family();
        let cursor = cluster.state.revision();
        delete_owner(&mut cluster, Propagation::Foreground);
        assert_eq!(drive(&mut cluster, cursor, order), ["grandchild", "child", "owner"]);
    }
}

#[test]
fn orphans_survive_without_the_reference() {
    let mut cluster = family();
    delete_owner(&mut cluster, Propagation::Orphan);
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(names(&cluster), ["child", "grandchild", "unrelated"]);
    assert!(meta::owners(&cluster.json(&key("child"))).is_empty());
}

#[test]
fn one_living_owner_is_enough() {
    let mut cluster = family();
    cluster.put(object("shared", &[("owner", "uid-owner", true), ("unrelated", "uid-unrelated", true)]));
    delete_owner(&mut cluster, Propagation::Background);
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(names(&cluster), ["shared", "unrelated"]);
    assert_eq!(meta::owners(&cluster.json(&key("shared"))).len(), 1);
}

#[test]
fn unknown_owner_kind_is_ignored_and_cross_namespace_owner_is_absent() {
    let mut cluster = Cluster::default();
    let mut foreign = object("foreign", &[("o", "uid-unknown", false)]);
    foreign["metadata"]["ownerReferences"][0]["kind"] = "Gadget".into();
    cluster.put(foreign);
    let mut other = object("other", &[]);
    other["metadata"]["namespace"] = "y".into();
    cluster.put(other);
    cluster.put(object("across", &[("other", "uid-other", false)]));
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(names(&cluster), ["foreign", "other"]);
}

fn reasons(cluster: &Cluster) -> Vec<String> {
    let events = cluster.view().list(&objects::EVENTS, None).map(|event| cluster.json(&event.key)).collect::<Vec<_>>();
    events.iter().map(|event| event.text("reason").to_owned()).collect()
}

#[test]
fn namespaced_owner_of_cluster_scoped_object_only_records_an_event() {
    let mut cluster = Cluster::default();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "uid-gone"});
    let metadata = json!({"name": "pv", "uid": "uid-pv", "ownerReferences": [owner]});
    cluster.put(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata}));
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(cluster.names(&objects::VOLUMES), ["pv"]);
    assert_eq!(reasons(&cluster), ["OwnerRefInvalidNamespace"]);
}

#[test]
fn ownership_cycles_do_not_deadlock() {
    for (length, order) in (1..5_usize).flat_map(|length| (0..20).map(move |order| (length, order))) {
        let mut cluster = Cluster::default();
        let name = |at: usize| if at == 0 { "owner".to_owned() } else { format!("c{at}") };
        for at in 0..length {
            let owner = name((at + length - 1) % length);
            let uid = format!("uid-{owner}");
            cluster.put(object(&name(at), &[(owner.as_str(), uid.as_str(), true)]));
        }

        let cursor = cluster.state.revision();
        delete_owner(&mut cluster, Propagation::Foreground);
        drive(&mut cluster, cursor, order);
        assert_eq!(names(&cluster), [""; 0], "a cycle of {length}, order {order}");
    }
}

#[test]
fn dependents_finalizers_select_its_propagation_policy() {
    let mut cluster = family();
    let child = key("child");
    cluster.edit(&child, |child| child["metadata"]["finalizers"] = json!(["orphan"]));
    delete_owner(&mut cluster, Propagation::Background);
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(names(&cluster), ["grandchild", "unrelated"]);
    let mut cluster = family();
    cluster.edit(&child, |child| child["metadata"]["finalizers"] = json!(["foregroundDeletion"]));
    let cursor = cluster.state.revision();
    delete_owner(&mut cluster, Propagation::Background);
    assert_eq!(drive(&mut cluster, cursor, 0), ["owner", "grandchild", "child"]);
}

#[test]
fn a_dependent_that_got_another_owner_meanwhile_stays() {
    let mut cluster = family();
    delete_owner(&mut cluster, Propagation::Background);
    let now = cluster.now();
    let plan = GarbageCollector.plan(&cluster.view(), &key("child"), &now);
    cluster.put(object("child", &[("unrelated", "uid-unrelated", true)]));
    let delete = plan.actions().next().unwrap().clone();
    assert!(matches!(cluster.execute(&delete), Err(raftsman_reconciler::ExecuteError::Conflict(_))));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    /// Driven by changes alone, in any order, exactly the objects that have a live owner or never had one remain.
    #[test]
    fn only_owned_and_ownerless_objects_remain(
        edges in prop::collection::vec((0..12_usize, 0..12_usize), 0..20), deleted in prop::collection::vec(0..12_usize, 0..6),
        order in any::<u64>(),
    ) {
        let mut cluster = Cluster::default();
        // Owners are older than their dependents, so there are no cycles.
        let owners = |at: usize| -> Vec<usize> {
            let mut owners: Vec<_> = edges.iter().filter(|(a, b)| (*a).max(*b) == at && a != b).map(|(a, b)| (*a).min(*b)).collect();
            owners.sort_unstable();
            owners.dedup();
            owners
        };

        for at in 0..12 {
            let owned: Vec<_> = owners(at).iter().map(|o| (format!("o{o:02}"), format!("uid-o{o:02}"))).collect();
            let owned: Vec<_> = owned.iter().map(|(name, uid)| (name.as_str(), uid.as_str(), true)).collect();
            cluster.put(object(&format!("o{at:02}"), &owned));
        }

        let cursor = cluster.state.revision();
        for at in &deleted {
            cluster.remove(&key(&format!("o{at:02}")));
        }
        drive(&mut cluster, cursor, order);

        let mut left = Vec::new();
        for at in 0..12 {
            let owners = owners(at);
            let owned = owners.is_empty() || owners.iter().any(|owner| left.contains(owner));
            if owned && !deleted.contains(&at) {
                left.push(at);
            }
        }

        let left: Vec<String> = left.iter().map(|at| format!("o{at:02}")).collect();
        prop_assert_eq!(names(&cluster), left);
    }
}

fn widget_crd() -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com", "finalizers": ["customresourcecleanup.apiextensions.k8s.io"]},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"}},
        "status": {"conditions": [{"type": "Established", "status": "True"}]},
    })
}

fn owned_by_widget(name: &str, api_version: &str) -> Value {
    let mut dependent = object(name, &[]);
    dependent["metadata"]["ownerReferences"] =
        json!([{"apiVersion": api_version, "kind": "Widget", "name": "w", "uid": "uid-w"}]);
    dependent
}

#[test]
fn owner_on_an_extension_api_server_is_not_treated_as_deleted() {
    let mut cluster = Cluster::default();
    cluster.put(widget_crd());
    cluster.put(json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v2.example.com"},
        "spec": {"group": "example.com", "version": "v2", "service": {"namespace": "y", "name": "api"}},
    }));
    cluster.put(owned_by_widget("of-crd", "example.com/v1"));
    cluster.put(owned_by_widget("of-extension", "example.com/v2"));
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(names(&cluster), ["of-extension"]);
}

#[test]
fn a_cluster_scoped_object_is_kept_when_its_reference_misnames_a_namespaced_owner() {
    let mut cluster = family();
    let owner = json!({"apiVersion": "core/v1", "kind": "ConfigMap", "name": "owner", "uid": "uid-owner"});
    let metadata = json!({"name": "pv", "ownerReferences": [owner]});
    cluster.put(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata}));
    cluster.settle(&[&GarbageCollector]);
    assert_eq!(cluster.names(&objects::VOLUMES), ["pv"]);
}

#[test]
fn a_crd_stays_until_the_dependents_of_its_objects_are_collected() {
    use crate::crd::CrdController;
    for collector_works in [true, false] {
        let mut cluster = Cluster::default();
        let crd = cluster.put(widget_crd()).key.clone();
        let metadata = json!({"name": "w", "namespace": "x", "uid": "uid-w"});
        cluster.put(json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata}));
        cluster.put(owned_by_widget("dependent", "example.com/v1"));

        cluster.delete(cluster.json(&crd), None, None);
        cluster.settle(&[&CrdController::default()]);
        if collector_works {
            cluster.settle(&[&GarbageCollector]);
            assert_eq!(names(&cluster), [""; 0]);
        } else {
            cluster.advance(300);
        }

        cluster.settle(&[&CrdController::default()]);
        assert!(cluster.view().get(&crd).is_none());
    }
}

#[test]
fn dependents_of_live_owners_are_never_queued() {
    let mut cluster = Cluster::default();
    let mut put = |namespace: &str, name: &str, owners: Value| {
        let metadata = json!({"namespace": namespace, "name": name, "ownerReferences": owners});
        cluster.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}))
    };
    let owned_by = |uid: &str| json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid}]);

    let owner = put("x", "owner", json!([]));
    let dangling = put("x", "dangling", owned_by("gone"));
    let foreign = put("y", "foreign", owned_by(&owner.meta.uid));
    for number in 0..10 {
        put("x", &format!("settled-{number}"), owned_by(&owner.meta.uid));
    }

    let view = cluster.view();
    let expected = [dangling.key.clone(), foreign.key.clone()];
    assert_eq!(GarbageCollector.all_keys(&view), expected);

    let changes = view.changes_after(&objects::CONFIG_MAPS, 0).unwrap();
    let affected: Vec<Key> = changes.flat_map(|change| GarbageCollector.affected_keys(change, &view)).collect();
    assert_eq!(affected, expected);
}

#[test]
fn dependents_of_a_terminating_owner_are_queued_only_when_it_starts_to_wait() {
    let mut cluster = family();
    let mut queues_child = |field: &str, value: Value| {
        let cursor = cluster.state.revision();
        cluster.edit(&key("owner"), |owner| owner["metadata"][field] = value);
        let view = cluster.view();
        let change = view.changes_after(&objects::CONFIG_MAPS, cursor).unwrap().next().unwrap();
        GarbageCollector.affected_keys(change, &view).contains(&key("child"))
    };

    assert!(!queues_child("finalizers", json!(["example.com/hold"])));
    assert!(queues_child("deletionTimestamp", json!("2026-01-02T03:04:05Z")));
    assert!(queues_child("finalizers", json!(["example.com/hold", FOREGROUND])));
    assert!(!queues_child("annotations", json!({"progress": "1"})));
}
