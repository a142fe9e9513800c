//! The stored objects, and a leader's controllers. They are woken by changes and by their own timers, as in a master.

use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::Node;
use raftsman_api::orphans::{Orphans, REMOVE_PODS_ANNOTATION};
use raftsman_apimachinery::value::{At, push, set};
use raftsman_config::Timing;
use raftsman_controllers::{HeartbeatTable, NodeSummary, Settings, UsageTable};
use raftsman_master_nodes::Policies;
use raftsman_reconciler::objects::{self, NODES, PODS};
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::{Action, Controller, ExecuteError};
use raftsman_scheduler::SchedulerDriver;
use raftsman_state::{Key, Op, State, Txn, View};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Those that create, delete or attach something for a pod. The others would only cost time.
const CONTROLLERS: [&str; 14] = [
    "node-controller",
    "taint-eviction-controller",
    "pod-garbage-collector",
    "deployment-controller",
    "replicaset-controller",
    "replication-controller",
    "statefulset-controller",
    "daemonset-controller",
    "job-controller",
    "garbage-collector-controller",
    "persistentvolume-binder",
    "ephemeral-volume-controller",
    "attachdetach-controller",
    "orphaned-pod-controller",
];

/// Controllers that go on writing for this many rounds within one second never stop.
const MAX_ROUNDS: usize = 200;
/// Any delay ends at the next second at the earliest.
const MIN_DELAY: Duration = Duration::from_millis(1);

#[derive(Default)]
pub struct ControlPlane {
    pub cluster: Cluster,
    pub policies: Policies,
    backup: Option<State>,
    leader: Option<Leader>,
}

struct Leader {
    heartbeats: Arc<HeartbeatTable>,
    controllers: Vec<Arc<dyn Controller>>,
    /// The revision up to which changes have been dispatched.
    cursor: u64,
    /// When to plan each key, by the index of its controller.
    due: BTreeMap<(usize, Key), Duration>,
}

impl Leader {
    fn new(view: &View) -> Self {
        let timing = Timing::default();
        let heartbeats = Arc::new(HeartbeatTable::default());
        let scheduler = Arc::new(SchedulerDriver::default());

        let mut controllers = raftsman_controllers::all(Settings {
            bootstrap_objects: Vec::new(),
            heartbeats: heartbeats.clone(),
            usage: Arc::new(UsageTable::default()),
            adapter_metrics: Arc::default(),
            node_grace_period: None,
            default_toleration_seconds: timing.default_toleration_seconds,
            fencing_deadline: Duration::from_secs(timing.fencing_deadline_seconds.into()),
            fencing_mode: timing.fencing,
            rebalance_after_failover: false,
            placement: scheduler.clone(),
            cluster_cidrs: Vec::new(),
            load_balancer: Default::default(),
            node_ports: (30000, 32767),
            event_ttl: Duration::MAX,
            terminated_pod_threshold: 0,
        });
        controllers.retain(|controller| CONTROLLERS.contains(&controller.name()));
        controllers.insert(0, scheduler);

        let mut due = BTreeMap::new();
        for (index, controller) in controllers.iter().enumerate() {
            due.extend(controller.all_keys(view).into_iter().map(|key| ((index, key), Duration::ZERO)));
        }

        Self { heartbeats, controllers, cursor: view.revision(), due }
    }

    fn dispatch(&mut self, view: &View) -> Result<()> {
        let cursor = std::mem::replace(&mut self.cursor, view.revision());
        if cursor == view.revision() {
            return Ok(());
        }

        for (resource, _) in view.tables_after(cursor).filter(|(_, table)| table.newest_revision() > cursor) {
            for change in view.changes_after(resource, cursor)? {
                for (index, controller) in
                    self.controllers.iter().enumerate().filter(|(_, each)| each.watches(resource))
                {
                    let keys = controller.affected_keys(change, view);
                    self.due.extend(keys.into_iter().map(|key| ((index, key), Duration::ZERO)));
                }
            }
        }
        Ok(())
    }
}

impl ControlPlane {
    pub fn view(&self) -> View {
        self.cluster.view()
    }

    /// Ends the leadership, and begins another if there is a leader.
    pub fn restart(&mut self, has_leader: bool) {
        self.cluster.mono = Duration::ZERO;
        self.policies = Policies::default();
        self.leader = has_leader.then(|| Leader::new(&self.view()));
    }

    pub fn advance(&mut self) {
        self.cluster.advance(1);
        if let Some(leader) = &self.leader {
            leader.heartbeats.record_quorum(self.cluster.mono);
        }
    }

    pub fn record_heartbeat(&self, node: &str) {
        if let Some(leader) = &self.leader {
            leader.heartbeats.record(node, self.cluster.mono);
        }
    }

    /// The node's kernel responds to the leader's probe.
    pub fn record_machine(&self, node: &str) {
        if let Some(leader) = &self.leader {
            leader.heartbeats.record_machine(node, self.cluster.mono);
        }
    }

    /// Plans until nothing is due in this second.
    pub fn reconcile(&mut self) -> Result<()> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        let mono = self.cluster.mono;

        for _ in 0..MAX_ROUNDS {
            leader.dispatch(&self.cluster.view())?;
            let due: Vec<_> = leader.due.iter().filter(|(_, at)| **at <= mono).map(|(work, _)| work.clone()).collect();
            if due.is_empty() {
                return Ok(());
            }

            for work in due {
                let now = self.cluster.now();
                let plan = leader.controllers[work.0].plan(&self.cluster.view(), &work.1, &now);

                let mut delay = plan.requeue_after;
                for chain in plan.all_chains() {
                    if chain.iter().try_for_each(|action| execute(&mut self.cluster, action)).is_err() {
                        delay = Some(MIN_DELAY);
                    }
                }

                match delay {
                    Some(delay) => leader.due.insert(work, mono.saturating_add(delay.max(MIN_DELAY))),
                    None => leader.due.remove(&work),
                };
            }
        }

        bail!("the controllers do not come to rest")
    }

    /// Creates or replaces a user's object.
    pub fn apply(&mut self, mut object: Value) -> Result<()> {
        admit(&mut object).with_context(|| format!("{} is not a built-in kind", object.text("kind")))?;
        set(&mut object, "metadata.generation", 1);

        self.cluster.put(object);
        Ok(())
    }

    pub fn back_up(&mut self) {
        self.backup = Some(self.cluster.state.clone());
    }

    pub fn restore(&mut self) -> Option<()> {
        let discarded = std::mem::replace(&mut self.cluster.state, self.backup.clone()?);
        self.begin_epoch_after(&discarded.view());
        Some(())
    }

    pub fn begin_epoch(&mut self) {
        self.begin_epoch_after(&self.view());
    }

    fn begin_epoch_after(&mut self, last: &View) {
        let op = Op::BeginEpoch { revision: last.revision() + 1_000_000, epoch: last.epoch() + 1 };
        self.cluster.state.apply(last.term(), &Txn { ops: vec![op], ..Txn::default() });
    }

    pub fn delete_pods(&mut self) {
        for key in objects::keys(&self.view(), &PODS) {
            self.cluster.delete(self.cluster.json(&key), None, None);
        }
    }

    pub fn set_unschedulable(&mut self, node: &str, is_unschedulable: bool) {
        let key = Key::new(&NODES, "", node);
        self.cluster.edit(&key, |node| set(node, "spec.unschedulable", is_unschedulable));
    }

    /// As `raftsman orphans remove-pod` does.
    pub fn remove_orphans(&mut self) {
        let view = self.view();

        for object in view.list(&NODES, None) {
            let Some(node) = objects::decode::<Node>(object) else { continue };
            let order = Orphans::from_node(&node).removal_order(&BTreeSet::new(), |_| true);
            self.cluster
                .edit(&object.key, |node| node["metadata"]["annotations"][REMOVE_PODS_ANNOTATION] = json!(order));
        }
    }

    pub fn is_ready(&self, node: &str) -> bool {
        self.view().get(&Key::new(&NODES, "", node)).is_some_and(|node| NodeSummary::of(node).is_ready)
    }
}

fn execute(cluster: &mut Cluster, action: &Action) -> Result<(), ExecuteError> {
    match action {
        Action::Event(_) => Ok(()),
        Action::Create { key, object } => {
            let mut object = object.clone();
            admit(&mut object).ok_or_else(|| ExecuteError::Rejected(format!("{key} is not of a built-in kind")))?;
            let is_attachment = object.text("kind") == "VolumeAttachment";

            cluster.execute(&Action::Create { key: key.clone(), object })?;
            if is_attachment {
                // As the driver's external-attacher does.
                cluster.edit(key, |attachment| set(attachment, "status.attached", true));
            }
            Ok(())
        }
        _ => cluster.execute(action),
    }
}

/// Applies the kind's defaults, and gives a pod the default tolerations that it lacks.
fn admit(object: &mut Value) -> Option<()> {
    let (group, version) = object.text("apiVersion").rsplit_once('/').unwrap_or(("", object.text("apiVersion")));
    raftsman_resources::registry::by_kind(group, version, object.text("kind"))?.default(object);
    if object.text("kind") != "Pod" {
        return Some(());
    }

    let seconds = Timing::default().default_toleration_seconds;
    for key in ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"] {
        if object.list("spec.tolerations").iter().all(|own| own.text("key") != key) {
            let default =
                json!({ "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds });
            push(object, "spec.tolerations", default);
        }
    }
    Some(())
}
