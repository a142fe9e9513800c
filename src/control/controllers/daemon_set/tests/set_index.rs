use super::{Fixture, node};
use crate::daemon_set::fit::NodeMatcher;
use crate::daemon_set::node_pods::{self, NodeState, NodeStates};
use crate::daemon_set::set_index::SetIndex;
use crate::daemon_set::{DaemonSetController, SyncContext, manage, selector, status, update};
use k8s_openapi::api::apps::v1::DaemonSet;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use raftsman_api::workloads::REVISION_HASH;
use raftsman_apimachinery::value::{remove, set};
use raftsman_reconciler::index::LabelIndex;
use raftsman_reconciler::objects::{self, CONTROLLER_REVISIONS, NODES, PODS};
use raftsman_reconciler::subject::Subject;
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, ownership};
use raftsman_state::{Key, Object, Op, State, Txn, View};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const NODE_NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Calls `read` with a context that has no template hash, so the template generation decides which pods are updated.
fn with_context<R>(view: &View, key: &Key, now: &Now, read: impl FnOnce(SyncContext<'_>) -> R) -> R {
    let (object, set) = objects::get::<DaemonSet>(view, key).unwrap();
    let subject = Subject { object, type_meta: TypeMeta::DAEMON_SET };
    let spec = set.spec.as_ref().unwrap();

    read(SyncContext { view, now, subject, set: &set, spec, hash: String::new(), plan: Plan::none() })
}

fn build_index(ctx: &SyncContext<'_>) -> SetIndex {
    SetIndex::build(ctx, &selector(ctx.set).unwrap(), &LabelIndex::new(&NODES))
}

/// The state of every node, without an index.
fn scan<'a>(ctx: &SyncContext<'a>) -> NodeStates<'a> {
    let matcher = NodeMatcher::new(ctx.set);
    let mut visited = BTreeMap::new();

    for name in NODE_NAMES {
        let pods = ownership::controlled(ctx.view, &ctx.subject.object, &PODS)
            .filter(|pod| pod.meta.label("app") == Some("agent") && node_pods::target_node(pod) == Some(name));
        visited.insert(name.to_owned(), NodeState::new(ctx.view, &matcher, name, pods));
    }

    NodeStates { visited, skipped: 0, skipped_updated: 0 }
}

fn plan_nodes(mut ctx: SyncContext<'_>, nodes: &NodeStates<'_>) -> Plan {
    if !manage::manage(&mut ctx, nodes) {
        update::rolling_update(&mut ctx, nodes);
    }
    status::sync(&mut ctx, nodes);

    ctx.plan
}

fn edit_node(fixture: &mut Fixture, name: &str, path: &str, value: Value) {
    let mut node = node(name);
    set(&mut node, path, value);
    fixture.cluster.put(node);
}

fn edit_pod(fixture: &mut Fixture, number: usize, path: &str, value: Value) {
    if let Some(key) = fixture.pods().get(number) {
        fixture.cluster.edit(key, |pod| set(pod, path, value));
    }
}

/// Deletes an object and creates another under its name.
fn recreate(fixture: &mut Fixture, key: &Key) {
    let mut object = fixture.cluster.json(key);
    remove(&mut object, "metadata.uid");
    remove(&mut object, "status.conditions");

    fixture.cluster.remove(key);
    fixture.cluster.put(object);
}

fn restore(fixture: &mut Fixture, backup: &State) {
    let begin = Op::BeginEpoch { revision: fixture.cluster.view().revision() + 1, epoch: 0 };

    fixture.cluster.state = backup.clone();
    fixture.cluster.state.apply(1, &Txn { ops: vec![begin], ..Txn::default() });
}

/// Whether the plan deletes a revision whose hash one of the set's pods has.
fn deletes_used_revision(view: &View, set: &Object, plan: &Plan) -> bool {
    plan.actions().any(|action| match action {
        Action::Delete { key, .. } if key.resource == *CONTROLLER_REVISIONS => {
            let hash = view.get(key).unwrap().meta.label(REVISION_HASH);
            ownership::controlled(view, set, &PODS).any(|pod| pod.meta.label(REVISION_HASH) == hash)
        }
        _ => false,
    })
}

/// Makes one of the changes that a DaemonSet must follow.
fn apply(fixture: &mut Fixture, backup: &State, operation: usize, number: usize) {
    let name = NODE_NAMES[number];
    let taint = |effect: &str| json!([{"key": "for", "effect": effect}]);

    match operation {
        0 => fixture.cluster.remove(&Key::new(&NODES, "", name)),
        1 => edit_node(fixture, name, "metadata.labels.disk", json!("slow")),
        2 => edit_node(fixture, name, "spec.taints", taint("NoSchedule")),
        3 => edit_node(fixture, name, "spec.taints", taint("NoExecute")),
        4..=6 => edit_node(fixture, name, "metadata.labels.disk", json!("fast")),
        7 => edit_pod(fixture, number, "status.phase", json!("Failed")),
        8 => edit_pod(fixture, number, "status.conditions", json!([])),
        9 => edit_pod(fixture, number, "spec.nodeName", json!("a")),
        10 => edit_pod(fixture, number, "metadata.labels.app", json!("other")),
        11 => edit_pod(fixture, number, "metadata.ownerReferences", json!([])),
        12 => fixture.pods().get(number).into_iter().for_each(|key| fixture.cluster.remove(key)),
        13 | 14 => fixture.set_image(&format!("i:{number}")),
        15 => fixture.edit("spec.minReadySeconds", number),
        16 => fixture.cluster.compact(&PODS),
        17 => fixture.cluster.compact(&NODES),
        18..=20 => fixture.cluster.advance(3),
        21..=24 => fixture.remove_terminating_pods(),
        25 => fixture.pods().get(number).into_iter().for_each(|key| recreate(fixture, key)),
        26 => {
            let key = fixture.key.clone();
            recreate(fixture, &key);
        }
        27 => restore(fixture, backup),
        28 => fixture.cluster.time -= Duration::from_secs(4),
        _ => fixture.run_pods(),
    }
}

/// What the controller does after a change.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Reaction {
    Nothing,
    Writes,
    FailsToWrite,
    /// Plans from the current View, then from the one before the change.
    ReadsOlderView,
}

fn reaction() -> impl Strategy<Value = Reaction> {
    prop_oneof![
        3 => Just(Reaction::Nothing),
        5 => Just(Reaction::Writes),
        1 => Just(Reaction::FailsToWrite),
        1 => Just(Reaction::ReadsOlderView),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    fn plans_match_a_rebuild_and_a_scan(
        unavailable in 1..4_i64,
        surge in 0..3_i64,
        min_ready in 0..3_i64,
        steps in prop::collection::vec((0..36_usize, 0..6_usize, reaction()), 1..80),
    ) {
        let mut fixture = Fixture::rolling(&NODE_NAMES, unavailable, surge);
        fixture.edit("spec.template.spec.nodeSelector", json!({"disk": "fast"}));
        fixture.edit("spec.revisionHistoryLimit", 0);
        fixture.edit("spec.minReadySeconds", min_ready);
        fixture.run();
        fixture.cluster.advance(3);
        let backup = fixture.cluster.state.clone();
        let key = fixture.key.clone();
        let controller = DaemonSetController::default();

        for (operation, number, reaction) in steps {
            let older = fixture.cluster.view();
            apply(&mut fixture, &backup, operation, number);
            if reaction == Reaction::Nothing {
                continue;
            }

            let view = fixture.cluster.view();
            let now = fixture.cluster.now();
            let rebuilt = DaemonSetController::default().plan(&view, &key, &now);
            prop_assert!(!deletes_used_revision(&view, view.get(&key).unwrap(), &rebuilt));
            prop_assert_eq!(controller.plan(&view, &key, &now), rebuilt);

            let indexed = with_context(&view, &key, &now, |ctx| {
                let nodes = build_index(&ctx).visit(&ctx);
                plan_nodes(ctx, &nodes)
            });
            let scanned = with_context(&view, &key, &now, |ctx| {
                let nodes = scan(&ctx);
                plan_nodes(ctx, &nodes)
            });
            prop_assert_eq!(indexed, scanned);

            if reaction == Reaction::Writes {
                fixture.cluster.step(&controller, &key);
            } else if reaction == Reaction::ReadsOlderView {
                // Only later plans are compared: a label index answers an older View from its newer state.
                controller.plan(&older, &key, &now);
            }
        }
    }
}

#[test]
fn rolling_update_visits_only_the_current_and_the_next_node() {
    let mut fixture = Fixture::rolling(&NODE_NAMES, 1, 0);
    fixture.run();
    fixture.set_image("i:2");
    let now = fixture.cluster.now();
    let mut index = with_context(&fixture.cluster.view(), &fixture.key, &now, |ctx| build_index(&ctx));

    for expected in NODE_NAMES.windows(2) {
        fixture.settle();
        index = with_context(&fixture.cluster.view(), &fixture.key, &now, |ctx| {
            let mut index = index.catch_up(&ctx, &selector(ctx.set).unwrap()).expect("no rebuild is needed");
            let nodes = index.visit(&ctx);
            assert_eq!(Vec::from_iter(nodes.visited.keys().map(String::as_str)), expected);
            assert_eq!(nodes.skipped, 4);
            index
        });

        fixture.remove_terminating_pods();
        fixture.settle();
        fixture.run_pods();
    }
}

#[test]
fn index_of_a_deleted_set_is_dropped() {
    let mut fixture = Fixture::rolling(&["a"], 1, 0);
    let controller = DaemonSetController::default();
    fixture.cluster.settle(&[&controller]);
    assert_eq!(controller.indexes.lock().len(), 1);

    let revision = fixture.cluster.view().revision();
    fixture.cluster.remove(&fixture.key);
    crate::fixtures::follow_changes(&mut fixture.cluster, &controller, revision);
    assert!(controller.indexes.lock().is_empty());
}
