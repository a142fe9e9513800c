use super::plan::{SERVICE_CIDRS, blackholes, publish, remove_former_members};
use raftsman_config::{BackendName, NetworkConfig};
use raftsman_state::{Body, Key, Op, Resource, State, Txn};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

fn apply(state: &mut State, op: Op) {
    state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
}

fn put(state: &mut State, resource: &str, name: &str, json: &'static str) {
    let key = Key::new(&Resource::from(resource), "", name);

    apply(state, Op::Put { key, meta: Arc::default(), body: Body::plain(json) });
}

#[test]
fn blackholes_cover_pods_and_services_but_no_host() {
    let mut state = State::default();
    put(&mut state, SERVICE_CIDRS, "more", r#"{"spec":{"cidrs":["10.97.0.0/16"]}}"#);
    put(&mut state, SERVICE_CIDRS, "overlapping", r#"{"spec":{"cidrs":["192.0.2.0/24"]}}"#);
    put(&mut state, "nodes", "n1", r#"{"status":{"addresses":[{"address":"192.0.2.1"}]}}"#);

    let ranges = |backend: Option<BackendName>, hosts: Vec<IpAddr>| -> Vec<String> {
        let network = NetworkConfig { backend, ..NetworkConfig::default() };
        blackholes(&state.view(), &network, hosts).iter().map(ToString::to_string).collect()
    };

    assert_eq!(ranges(None, Vec::new()), ["10.96.0.0/16", "10.97.0.0/16", "10.244.0.0/16"]);
    assert_eq!(ranges(Some(BackendName::Cloud), vec![IpAddr::from([10, 96, 0, 10])]), ["10.97.0.0/16"]);
}

#[test]
fn addresses_are_published_once_and_leave_with_their_member() {
    let addresses = BTreeSet::from([IpAddr::from([192, 0, 2, 1])]);
    let mut state = State::default();
    let op = publish(&state.view(), 2, &addresses).unwrap();
    apply(&mut state, op);

    let view = state.view();
    assert!(publish(&view, 2, &addresses).is_none());
    assert!(matches!(publish(&view, 2, &BTreeSet::new()), Some(Op::Delete { .. })));
    assert!(remove_former_members(&view, &[1, 2]).is_empty());
    assert_eq!(remove_former_members(&view, &[1]).len(), 1);
}
