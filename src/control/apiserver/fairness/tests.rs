//! Tests of flow control for a whole server, driven by its FlowSchemas and priority levels.

use super::{FlowController, RequestDigest, RequestTarget, WorkEstimate};
use crate::auth::UserInfo;
use raftsman_api::flow_control::bootstrap_objects;
use raftsman_state::{Body, Key, Meta, Op, Resource, State, Txn, View};
use serde_json::Value;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Instant;

fn put(state: &mut State, resource: &str, name: &str, object: &Value) {
    let key = Key::new(&Resource::from(resource), "", name);
    let op = Op::Put {
        key,
        meta: Arc::new(Meta { uid: name.into(), ..Meta::default() }),
        body: Body::plain(object.to_string()),
    };
    state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
}

/// The state of a new cluster.
fn entry() -> State {
    let mut state = State::default();
    bootstrap_objects().iter().for_each(|entry| put(&mut state, entry.resource, entry.name, &entry.object));
    state
}

fn limit(fairness: &FlowController, view: &View, kind: &str, level: &str) -> u32 {
    let sample = format!("apiserver_flowcontrol_{kind}_limit_seats{{priority_level=\"{level}\"}} ");
    let text = fairness.metrics(view);
    text.lines().find_map(|line| line.strip_prefix(&sample)).unwrap().parse().unwrap()
}

#[test]
fn levels_lend_what_they_do_not_need_and_get_it_back() {
    let state = entry();
    let fairness = FlowController::new(600);
    let view = state.view();
    assert_eq!(limit(&fairness, &view, "nominal", "workload-low"), 245);
    assert_eq!(limit(&fairness, &view, "lower", "workload-low"), 24);

    let request_seat = |name: &str, groups: &[&str]| {
        let user = UserInfo::new(name, groups.iter().map(|group| (*group).to_owned()));
        let request = RequestDigest { user: &user, verb: "get", target: RequestTarget::Path("/x") };
        fairness.classify(&view, &request).request_seat(&request, || WorkEstimate::ONE)
    };

    // Each user waits in its own queues, so none is full.
    let mut many: Vec<_> = (0..500).map(|number| request_seat(&format!("u{number}"), &[])).collect();
    // The first adjustment closes the period in which the requests arrived.
    fairness.adjust();
    fairness.adjust();
    assert!(limit(&fairness, &view, "current", "global-default") > 300);

    many.clear();
    let others: Vec<_> =
        (0..300).map(|number| request_seat(&format!("a{number}"), &["system:serviceaccounts"])).collect();
    fairness.adjust();
    fairness.adjust();
    assert!(limit(&fairness, &view, "current", "workload-low") >= 245);
    drop(others);
}

#[test]
fn configuration_changes_take_effect() {
    let mut state = entry();
    let fairness = FlowController::new(600);
    let user = UserInfo::new("jane", []);
    let request = RequestDigest { user: &user, verb: "get", target: RequestTarget::Path("/x") };
    let class = |state: &State| fairness.classify(&state.view(), &request).name.to_string();
    assert_eq!(class(&state), "global-default");

    let mut schema = bootstrap_objects().into_iter().find(|object| object.name == "service-accounts").unwrap().object;
    schema["spec"]["rules"][0]["subjects"][0]["group"]["name"] = "system:authenticated".into();
    put(&mut state, "flowcontrol.apiserver.k8s.io/flowschemas", "own", &schema);
    assert_eq!(class(&state), "own");

    schema["spec"]["priorityLevelConfiguration"]["name"] = "missing".into();
    put(&mut state, "flowcontrol.apiserver.k8s.io/flowschemas", "own", &schema);
    assert_eq!(class(&state), "global-default");
}

/// Measures the overhead per request on an idle server: `cargo test --release … -- --ignored --nocapture
/// measure_request_overhead`.
#[test]
#[ignore = "a measurement"]
fn measure_request_overhead() {
    let state = entry();
    let fairness = FlowController::new(600);
    let view = state.view();
    for groups in [vec!["system:masters".to_owned()], Vec::new()] {
        let user = UserInfo::new("jane", groups);
        let target = RequestTarget::Resource { group: "", plural: "pods", subresource: "", namespace: "default" };
        let request = RequestDigest { user: &user, verb: "get", target };

        let start = Instant::now();
        const TIMES: u32 = 1_000_000;
        for _ in 0..TIMES {
            drop(black_box(fairness.classify(&view, &request).request_seat(&request, || WorkEstimate::ONE)));
        }
        println!("{:?}: {:?} a request", user.groups, start.elapsed() / TIMES);
    }
}
