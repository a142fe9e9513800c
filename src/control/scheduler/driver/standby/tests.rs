use super::*;
use crate::SchedulerDriver;
use crate::driver::queue_key;
use crate::testing::{app, cluster, node, pod};
use proptest::prelude::*;
use raftsman_apimachinery::value::set;
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::{Controller, Plan, objects};
use raftsman_state::{Body, Key, Op as StoreOp, State as StoreState, Txn};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

fn standby() -> Arc<Standby> {
    Arc::new(Standby::new(&Configuration::default()))
}

fn leader(standby: &Arc<Standby>) -> SchedulerDriver {
    SchedulerDriver::default().with_standby(standby.clone())
}

/// Plans without executing.
fn plan(cluster: &mut Cluster, driver: &SchedulerDriver) -> Plan {
    let now = cluster.now();
    driver.plan(&cluster.view(), &queue_key(), &now)
}

fn parsed(driver: &SchedulerDriver) -> usize {
    driver.state.lock().index.parsed_pods()
}

#[test]
fn new_leader_reads_only_the_pods_that_changed() {
    let mut cluster = cluster((0..100).map(|n| app(&format!("p{n}"), "web", "n1")).collect());
    cluster.put(node("n1", json!({})));
    let standby = standby();
    standby.follow(&cluster.view());
    let new = cluster.put(pod("new", json!({}))).key.clone();
    cluster.edit(&new, |pod| set(pod, "metadata.labels", json!({"app": "new"})));
    let first = leader(&standby);
    assert!(plan(&mut cluster, &first).to_string().starts_with("bind pods x/new to n1\n"));
    assert_eq!(parsed(&first), 101, "only the last revision of the new pod is read");

    // The binding was never written, so the next leadership repeats it at once.
    drop(first);
    let second = leader(&standby);
    assert!(plan(&mut cluster, &second).to_string().starts_with("bind pods x/new to n1\n"));
    assert_eq!(parsed(&second), 102, "only pending pods are read again");
}

#[test]
fn leader_with_an_older_view_waits_for_a_newer_one() {
    let mut cluster = cluster(vec![node("n1", json!({})), pod("a", json!({}))]);
    let standby = standby();
    let old = cluster.view();
    cluster.put(app("b", "web", "n1"));
    standby.follow(&cluster.view());
    let driver = leader(&standby);
    let waiting = driver.plan(&old, &queue_key(), &cluster.now());
    assert!(waiting.is_empty() && waiting.requeue_after == Some(Duration::ZERO), "{waiting}");
    assert!(plan(&mut cluster, &driver).to_string().starts_with("bind pods x/a to n1\n"));
    assert_eq!(parsed(&driver), 2);
}

#[test]
fn overlapping_leaderships_do_not_share_state() {
    let mut cluster = cluster(vec![node("n1", json!({})), pod("a", json!({}))]);
    let standby = standby();
    let old = leader(&standby);
    let new = leader(&standby);
    for driver in [&old, &new] {
        assert!(plan(&mut cluster, driver).to_string().starts_with("bind pods x/a to n1\n"));
    }
}

#[test]
fn standby_that_missed_changes_rebuilds() {
    let mut source = Cluster::default();
    let mut put = |json| {
        let object = source.put(json);
        let body = Body::plain(object.json().to_vec());
        StoreOp::Put { key: object.key.clone(), meta: object.meta.clone(), body }
    };

    let one_pod = json!({"status": {"allocatable": {"pods": "1"}}});
    let initial = vec![put(node("n1", one_pod.clone())), put(node("n2", one_pod)), put(app("old", "web", "n1"))];

    // The only free node changes from n2 to n1.
    let delete = StoreOp::Delete { key: Key::new(&objects::PODS, "x", "old") };
    let missed = vec![delete, put(app("new", "web", "n2")), put(pod("a", json!({})))];
    let compaction = StoreOp::Compact { resource: objects::PODS.clone(), floor: 6 };

    for history_loss in [compaction, StoreOp::BeginEpoch { revision: 1000, epoch: 1 }] {
        let mut store = StoreState::default();
        let standby = standby();
        store.apply(1, &Txn { ops: initial.clone(), ..Txn::default() });
        standby.follow(&store.view());

        for ops in [missed.clone(), vec![history_loss]] {
            store.apply(1, &Txn { ops, ..Txn::default() });
        }
        assert!(store.view().changes_after(&objects::PODS, 3).is_err());

        let plan = leader(&standby).plan(&store.view(), &queue_key(), &source.now());
        assert!(plan.to_string().starts_with("bind pods x/a to n1\n"), "{plan}");
    }
}

#[derive(Debug, Clone)]
enum Op {
    /// Adds a pending pod (number, CPUs).
    Add(u8, u8),
    Remove(u8),
    Follow,
    /// Another master leads for one plan.
    OtherLeads,
    /// This master leads for one plan, which is executed or lost.
    Lead(bool),
}

fn any_op() -> impl Strategy<Value = Op> {
    prop_oneof![
        5 => (0..12_u8, 1..4_u8).prop_map(|(pod, cpus)| Op::Add(pod, cpus)),
        2 => (0..12_u8).prop_map(Op::Remove),
        2 => Just(Op::Follow),
        1 => Just(Op::OtherLeads),
        3 => any::<bool>().prop_map(Op::Lead),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]
    #[test]
    fn leader_with_a_standby_plans_like_one_that_rebuilds(ops in prop::collection::vec(any_op(), 1..50)) {
        let mut cluster = cluster(vec![node("n1", json!({})), node("n2", json!({}))]);
        let standby = standby();
        let key = |number: u8| Key::new(&objects::PODS, "x", &format!("p{number}"));

        for op in ops {
            match op {
                Op::Add(number, cpus) => if cluster.view().get(&key(number)).is_none() {
                    let containers = json!([{"name": "c", "resources": {"requests": {"cpu": cpus.to_string()}}}]);
                    // Distinct priorities cause preemption, and leave no ties between victims.
                    let spec = json!({"containers": containers, "priority": number});
                    cluster.put(pod(key(number).name(), json!({"spec": spec})));
                },
                Op::Remove(number) => cluster.remove(&key(number)),
                Op::Follow => standby.follow(&cluster.view()),
                Op::OtherLeads => {
                    cluster.step(&SchedulerDriver::default(), &queue_key());
                }
                Op::Lead(is_executed) => {
                    let expected = plan(&mut cluster, &SchedulerDriver::default());
                    let driver = leader(&standby);
                    let actual = if is_executed { cluster.step(&driver, &queue_key()) } else { plan(&mut cluster, &driver) };
                    prop_assert_eq!(actual.to_string(), expected.to_string());
                }
            }
        }
    }
}
