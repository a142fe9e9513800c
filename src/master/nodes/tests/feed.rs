use crate::feed::Feed;
use crate::policies::{PolicyUpdate, PolicyUpdates};
use bytes::Bytes;
use raftsman_proto::held::HeldObjects;
use raftsman_proto::v1::{MasterMessage, Put, Welcome, master_message::Message};
use raftsman_state::{Body, Compare, Key, Meta, Op, Resource, State, Txn};
use serde_json::{Value, json};
use std::sync::Arc;

fn key(resource: &str, name: &str) -> Key {
    let namespace = if matches!(resource, "persistentvolumes" | "namespaces" | "nodes") { "" } else { "x" };
    Key::new(&Resource::from(resource), namespace, name)
}

fn put(state: &mut State, resource: &str, name: &str, json: Value) {
    let node = json["spec"]["csi"]["volumeAttributes"]["node"].as_str();
    let local = node.map(|node| ("volume-node".into(), node.into()));
    let index = json["spec"]["nodeName"].as_str().map(|node| ("pod-node".into(), node.into())).or(local);
    let uid = json["metadata"]["uid"].as_str().unwrap_or(name);
    let meta = Meta { uid: uid.into(), index: index.into_iter().collect(), ..Meta::default() };
    let body = Body::plain(Bytes::from(json.to_string()));
    let op = Op::Put { key: key(resource, name), meta: Arc::new(meta), body };
    state.apply(1, &Txn { compares: Vec::<Compare>::new(), ops: vec![op], origin: None });
}

fn delete(state: &mut State, resource: &str, name: &str) {
    state.apply(1, &Txn { compares: vec![], ops: vec![Op::Delete { key: key(resource, name) }], origin: None });
}

fn pod(node: &str, secret: &str) -> Value {
    json!({"metadata": {"name": "p"}, "spec": {"nodeName": node, "containers": [
        {"name": "c", "envFrom": [{"secretRef": {"name": secret}}]},
    ]}})
}

fn texts(messages: Vec<MasterMessage>) -> Vec<String> {
    messages
        .into_iter()
        .map(|message| match message.message.unwrap() {
            Message::Put(put) => format!("put {} {}", put.resource, put.name),
            Message::Delete(delete) => format!("delete {} {}", delete.resource, delete.name),
            Message::Synced(_) => "synced".to_owned(),
            other => panic!("{other:?}"),
        })
        .collect()
}

#[test]
fn node_gets_only_its_pods_and_their_references() {
    let mut state = State::default();
    put(&mut state, "secrets", "mine", json!({}));
    put(&mut state, "secrets", "other", json!({}));
    put(&mut state, "pods", "a", pod("n1", "mine"));
    put(&mut state, "pods", "b", pod("n2", "other"));
    let mut feed = Feed::new("n1");
    assert_eq!(texts(feed.full(&state.view())), ["put pods a", "put secrets mine", "synced"]);
    assert!(feed.step(&state.view()).unwrap().is_empty());
}

#[test]
fn node_follows_service_cidrs() {
    let resource = "networking.k8s.io/servicecidrs";
    let mut state = State::default();
    let mut feed = Feed::new("n1");

    put(&mut state, resource, "extra", json!({}));
    assert_eq!(texts(feed.full(&state.view())), ["put networking.k8s.io/servicecidrs extra", "synced"]);

    delete(&mut state, resource, "extra");
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["delete networking.k8s.io/servicecidrs extra", "synced"]);
}

#[test]
fn node_gets_only_the_namespaces_of_its_pods() {
    let mut state = State::default();
    put(&mut state, "namespaces", "x", json!({}));
    put(&mut state, "namespaces", "y", json!({}));
    let mut feed = Feed::new("n1");
    assert_eq!(texts(feed.full(&state.view())), ["synced"]);

    put(&mut state, "pods", "a", pod("n1", "absent"));
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put namespaces x", "put pods a", "synced"]);

    delete(&mut state, "pods", "a");
    assert_eq!(
        texts(feed.step(&state.view()).unwrap()),
        ["delete pods a", "delete namespaces x", "delete secrets absent", "synced"]
    );
}

#[test]
fn node_always_gets_the_dns_config_map() {
    let mut state = State::default();
    let (namespace, name) = raftsman_config::DNS_CONFIG_MAP;
    let map = Key::new(&Resource::from("configmaps"), namespace, name);
    let mut feed = Feed::new("n1");
    assert_eq!(texts(feed.full(&state.view())), ["synced"]);
    assert!(feed.take_watch_changes().gained.contains(&map), "changes to it must wake the feed");

    let body = Body::plain(Bytes::from("{}"));
    let put = Op::Put { key: map.clone(), meta: Arc::new(Meta::default()), body };
    state.apply(1, &Txn { compares: vec![], ops: vec![put], origin: None });
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put configmaps cluster-dns", "synced"]);

    state.apply(1, &Txn { compares: vec![], ops: vec![Op::Delete { key: map }], origin: None });
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["delete configmaps cluster-dns", "synced"]);
}

#[test]
fn secret_is_sent_before_its_pod_and_deleted_after_it() {
    let mut state = State::default();
    put(&mut state, "secrets", "mine", json!({}));
    let mut feed = Feed::new("n1");
    assert_eq!(texts(feed.full(&state.view())), ["synced"]);

    put(&mut state, "pods", "a", pod("n1", "mine"));
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put secrets mine", "put pods a", "synced"]);

    put(&mut state, "secrets", "mine", json!({"data": {}}));
    put(&mut state, "secrets", "foreign", json!({"data": {}}));
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put secrets mine", "synced"]);

    delete(&mut state, "pods", "a");
    assert_eq!(
        texts(feed.step(&state.view()).unwrap()),
        ["delete pods a", "delete namespaces x", "delete secrets mine", "synced"]
    );
}

#[test]
fn a_secret_stays_while_one_of_two_pods_names_it() {
    let mut state = State::default();
    put(&mut state, "secrets", "mine", json!({}));
    put(&mut state, "pods", "a", pod("n1", "mine"));
    put(&mut state, "pods", "b", pod("n1", "mine"));
    let mut feed = Feed::new("n1");
    feed.full(&state.view());

    delete(&mut state, "pods", "a");
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["delete pods a", "synced"]);

    // The last pod moves off this node.
    put(&mut state, "pods", "b", pod("n2", "mine"));
    assert_eq!(
        texts(feed.step(&state.view()).unwrap()),
        ["delete pods b", "delete namespaces x", "delete secrets mine", "synced"]
    );
}

#[test]
fn recreated_object_is_deleted_and_then_put() {
    let mut state = State::default();
    put(&mut state, "secrets", "mine", json!({}));
    put(&mut state, "pods", "a", pod("n1", "mine"));
    let mut feed = Feed::new("n1");
    feed.full(&state.view());

    delete(&mut state, "secrets", "mine");
    delete(&mut state, "pods", "a");
    put(&mut state, "secrets", "mine", json!({"metadata": {"uid": "second"}}));
    let mut second = pod("n1", "mine");
    second["metadata"]["uid"] = json!("third");
    put(&mut state, "pods", "a", second);

    assert_eq!(
        texts(feed.step(&state.view()).unwrap()),
        ["delete secrets mine", "put secrets mine", "delete pods a", "put pods a", "synced"]
    );
}

#[test]
fn node_gets_claimed_and_local_volumes_and_their_deletions() {
    let mut state = State::default();
    put(&mut state, "persistentvolumeclaims", "data", json!({"spec": {"volumeName": ""}}));
    put(
        &mut state,
        "pods",
        "a",
        json!({"metadata": {"name": "a"}, "spec": {"nodeName": "n1", "containers": [], "volumes": [
            {"name": "d", "persistentVolumeClaim": {"claimName": "data"}},
        ]}}),
    );

    put(&mut state, "persistentvolumes", "shared", json!({"spec": {"claimRef": {"uid": "data"}}}));
    let local =
        |node: &str| json!({"spec": {"csi": {"driver": "d", "volumeHandle": "h", "volumeAttributes": {"node": node}}}});
    put(&mut state, "persistentvolumes", "here", local("n1"));
    put(&mut state, "persistentvolumes", "there", local("n2"));

    let mut feed = Feed::new("n1");
    let first = texts(feed.full(&state.view()));
    assert_eq!(first, ["put pods a", "put persistentvolumeclaims data", "put persistentvolumes here", "synced"]);

    put(&mut state, "persistentvolumeclaims", "data", json!({"spec": {"volumeName": "shared"}}));
    let bound = texts(feed.step(&state.view()).unwrap());
    assert_eq!(bound, ["put persistentvolumeclaims data", "put persistentvolumes shared", "synced"]);

    delete(&mut state, "persistentvolumes", "here");
    delete(&mut state, "persistentvolumes", "there");
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["delete persistentvolumes here", "synced"]);

    delete(&mut state, "pods", "a");
    let gone = texts(feed.step(&state.view()).unwrap());
    assert_eq!(
        gone,
        [
            "delete pods a",
            "delete namespaces x",
            "delete persistentvolumeclaims data",
            "delete persistentvolumes shared",
            "synced"
        ]
    );
}

#[test]
fn policy_is_sent_before_its_pod_and_deleted_after_it() {
    let mut state = State::default();
    put(&mut state, "pods", "a", pod("n1", "mine"));
    let policy = |json: &'static str| PolicyUpdate {
        resource: "raftsman.io/policies",
        namespace: "x".to_owned(),
        name: "few".to_owned(),
        json: Bytes::from(json),
    };

    let mut feed = Feed::new("n1");
    feed.set_policy_updates(PolicyUpdates { puts: vec![policy("{}")], deletes: Vec::new() });
    assert_eq!(texts(feed.full(&state.view())), ["put raftsman.io/policies few", "put pods a", "synced"]);

    delete(&mut state, "pods", "a");
    feed.set_policy_updates(PolicyUpdates { puts: Vec::new(), deletes: vec![policy("")] });
    let gone = texts(feed.step(&state.view()).unwrap());
    assert_eq!(
        gone,
        ["delete pods a", "delete namespaces x", "delete secrets mine", "delete raftsman.io/policies few", "synced"]
    );
    assert!(feed.step(&state.view()).unwrap().is_empty());
}

#[test]
fn a_node_gets_the_device_claims_of_its_own_pods() {
    const CLAIMS: &str = raftsman_api::devices::CLAIMS;
    let mut state = State::default();
    ["named", "made", "other"].iter().for_each(|name| put(&mut state, CLAIMS, name, json!({})));
    let entries = json!([{"name": "a", "resourceClaimName": "named"}, {"name": "b", "resourceClaimTemplateName": "t"}]);
    let mut pod = json!({"metadata": {}, "spec": {"nodeName": "n1", "containers": [], "resourceClaims": entries}});
    put(&mut state, "pods", "p", pod.clone());

    let mut feed = Feed::new("n1");
    assert_eq!(texts(feed.full(&state.view())), ["put pods p", &format!("put {CLAIMS} named"), "synced"]);

    pod["status"] = json!({"resourceClaimStatuses": [{"name": "b", "resourceClaimName": "made"}]});
    put(&mut state, "pods", "p", pod);
    put(&mut state, CLAIMS, "other", json!({"spec": {}}));
    assert_eq!(texts(feed.step(&state.view()).unwrap()), [&format!("put {CLAIMS} made"), "put pods p", "synced"]);
}

#[test]
fn a_claim_that_names_a_foreign_volume_gets_neither_the_volume_nor_its_secrets() {
    let mut state = State::default();
    let volume = |claim: &str| {
        let secret = json!({"namespace": "x", "name": "storage-key"});
        let csi = json!({"driver": "d", "volumeHandle": "h", "nodePublishSecretRef": secret});
        json!({"spec": {"claimRef": {"namespace": "x", "name": "data", "uid": claim}, "csi": csi}})
    };

    put(&mut state, "secrets", "storage-key", json!({}));
    put(&mut state, "persistentvolumes", "pv", volume("another-claim"));
    put(&mut state, "persistentvolumeclaims", "data", json!({"spec": {"volumeName": "pv"}}));
    let volumes = json!([{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}]);
    put(&mut state, "pods", "a", json!({"spec": {"nodeName": "n1", "containers": [], "volumes": volumes}}));

    let mut feed = Feed::new("n1");
    assert_eq!(texts(feed.full(&state.view())), ["put pods a", "put persistentvolumeclaims data", "synced"]);
    assert!(
        feed.take_watch_changes().gained.contains(&key("persistentvolumes", "pv")),
        "binding the volume must wake the feed"
    );

    put(&mut state, "persistentvolumes", "pv", volume("data"));
    let bound = texts(feed.step(&state.view()).unwrap());
    assert_eq!(bound, ["put persistentvolumes pv", "put secrets storage-key", "synced"]);
}

#[test]
fn feed_sends_only_the_nodes_own_node() {
    let mut state = State::default();
    ["n1", "n2"].iter().for_each(|name| put(&mut state, "nodes", name, json!({})));
    put(&mut state, "services", "s", json!({}));
    let mut feed = Feed::new("n1");
    assert_eq!(texts(feed.full(&state.view())), ["put nodes n1", "synced"]);
    assert!(feed.take_watch_changes().gained.contains(&key("nodes", "n1")));
    ["n1", "n2"].iter().for_each(|name| put(&mut state, "nodes", name, json!({"spec": {}})));
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put nodes n1", "synced"]);
    delete(&mut state, "nodes", "n1");
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["delete nodes n1", "synced"]);
}

#[test]
fn step_sends_a_pods_latest_version_once_with_its_current_references() {
    let mut state = State::default();
    ["first", "second"].iter().for_each(|name| put(&mut state, "secrets", name, json!({})));
    put(&mut state, "pods", "a", pod("n1", "first"));
    let mut feed = Feed::new("n1");
    feed.full(&state.view());

    for phase in ["Pending", "Running"] {
        let mut changed = pod("n1", "first");
        changed["status"] = json!({ "phase": phase });
        put(&mut state, "pods", "a", changed);
    }
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put pods a", "synced"]);

    put(&mut state, "pods", "a", pod("n1", "second"));
    assert_eq!(
        texts(feed.step(&state.view()).unwrap()),
        ["put secrets second", "put pods a", "delete secrets first", "synced"]
    );
}

#[test]
fn status_change_does_not_compare_references() {
    let mut state = State::default();
    put(&mut state, "secrets", "mine", json!({}));
    put(&mut state, "pods", "a", pod("n1", "mine"));
    let mut feed = Feed::new("n1");
    feed.full(&state.view());
    let compared = state.revision();

    let mut running = pod("n1", "mine");
    running["status"] = json!({ "phase": "Running" });
    put(&mut state, "pods", "a", running);
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put pods a", "synced"]);
    assert_eq!(feed.references_revision, compared);

    put(&mut state, "secrets", "mine", json!({"data": {}}));
    feed.skip_to(state.revision());
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put secrets mine", "synced"]);
}

/// Runs a first sync, checks that it is equivalent to one without digests, and returns what was sent in full.
fn reconnect(state: &State, node: &str, held: &mut HeldObjects<Put>) -> Vec<String> {
    let messages = Feed::new(node).with_held_objects(held.offer()).full(&state.view());
    held.observe(&Message::Welcome(Welcome::default()), Put::clone);

    let mut applied = Vec::new();
    let mut sent = Vec::new();
    for message in messages.into_iter().filter_map(|message| message.message) {
        held.observe(&message, Put::clone);
        match message {
            Message::UnchangedObjects(unchanged) => applied.extend(held.confirm(&unchanged.digests).unwrap()),
            Message::Put(put) => {
                sent.push(put.name.clone());
                applied.push(put);
            }
            _ => {}
        }
    }

    let mut expected = Feed::new(node).full(&state.view());
    expected.pop();
    assert_eq!((applied.len(), held.offer().len()), (expected.len(), expected.len()));
    for put in applied {
        assert!(expected.contains(&MasterMessage { message: Some(Message::Put(put)) }));
    }

    sent
}

fn state_with_secret(value: &str) -> State {
    let mut state = State::default();
    put(&mut state, "secrets", "mine", json!({ "data": { "key": value } }));
    put(&mut state, "pods", "a", pod("n1", "mine"));
    state
}

#[test]
fn reconnect_sends_only_what_differs() {
    let mut state = state_with_secret("1");
    let mut held = HeldObjects::default();
    assert_eq!(reconnect(&state, "n1", &mut held), ["a", "mine"]);
    assert!(reconnect(&state, "n1", &mut held).is_empty());
    put(&mut state, "pods", "b", pod("n1", "mine"));
    delete(&mut state, "pods", "a");
    assert_eq!(reconnect(&state, "n1", &mut held), ["b"]);
}

#[test]
fn reconnect_after_a_rollback_sends_other_content_of_the_same_revision() {
    let mut held = HeldObjects::default();
    reconnect(&state_with_secret("1"), "n1", &mut held);
    assert_eq!(reconnect(&state_with_secret("2"), "n1", &mut held), ["mine"]);
}

#[test]
fn digests_entitle_a_node_to_nothing() {
    let state = state_with_secret("1");
    let mut held = HeldObjects::default();
    reconnect(&state, "n1", &mut held);
    assert_eq!(texts(Feed::new("n2").with_held_objects(held.offer()).full(&state.view())), ["synced"]);
}

#[test]
fn resumed_feed_follows_the_objects_that_it_did_not_send() {
    let mut state = state_with_secret("1");
    let mut held = HeldObjects::default();
    reconnect(&state, "n1", &mut held);
    let mut feed = Feed::new("n1").with_held_objects(held.offer());
    feed.full(&state.view());
    assert!(feed.take_watch_changes().gained.contains(&key("secrets", "mine")));
    delete(&mut state, "pods", "a");
    assert_eq!(
        texts(feed.step(&state.view()).unwrap()),
        ["delete pods a", "delete namespaces x", "delete secrets mine", "synced"]
    );
}

#[test]
fn held_objects_survive_an_interrupted_sync_but_not_an_unknown_digest() {
    let state = state_with_secret("1");
    let mut held = HeldObjects::default();
    reconnect(&state, "n1", &mut held);
    held.observe(&Message::Welcome(Welcome::default()), Put::clone);
    assert!(reconnect(&state, "n1", &mut held).is_empty());
    assert!(held.confirm(&[0]).is_none());
    assert_eq!(reconnect(&state, "n1", &mut held), ["a", "mine"]);
}

#[test]
fn only_current_versions_of_bound_pods_are_precomputed() {
    let mut state = state_with_secret("1");
    let before = state.revision();
    put(&mut state, "pods", "pending", json!({}));
    ["first", "second"].iter().for_each(|secret| put(&mut state, "pods", "b", pod("n1", secret)));
    let count = |revision| crate::digests::bound_pods_after(&state.view(), revision).len();
    assert_eq!([0, before, state.revision()].map(count), [2, 1, 0]);
}

#[test]
fn step_reads_none_of_the_history_of_pods() {
    let mut state = State::default();
    let mut feed = Feed::new("n1");
    feed.full(&state.view());
    put(&mut state, "pods", "a", pod("n1", "absent"));
    put(&mut state, "pods", "b", pod("n2", "absent"));
    let compact = Op::Compact { resource: Resource::from("pods"), floor: state.revision() };
    state.apply(1, &Txn { ops: vec![compact], ..Txn::default() });
    assert_eq!(texts(feed.step(&state.view()).unwrap()), ["put pods a", "synced"]);
}
