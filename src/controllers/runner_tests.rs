#![allow(clippy::unwrap_used, clippy::panic)]

use super::*;
use crate::objects::{CONFIG_MAPS, PODS};
use crate::queue::Ended;
use crate::replicas::Replicas;
use crate::testing::Cluster;
use crate::{Action, ExecuteError, Now, Plan, WorkKey};
use crate::{Key, SystemClock};
use async_trait::async_trait;
use raftsman_state::{Change, Op, Txn, View};
use serde_json::json;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// A cluster behind the runner's doors.
struct Host {
    cluster: Mutex<Cluster>,
    revisions: watch::Sender<u64>,
    /// Refuses so many writes first.
    refusals: AtomicUsize,
    under_way: AtomicUsize,
    most: AtomicUsize,
    creates: AtomicUsize,
}

impl Host {
    fn new(cluster: Cluster, refusals: usize) -> Arc<Self> {
        let revisions = watch::Sender::new(cluster.state.revision());
        let count = AtomicUsize::new;
        Arc::new(Self {
            cluster: Mutex::new(cluster),
            revisions,
            refusals: count(refusals),
            under_way: count(0),
            most: count(0),
            creates: count(0),
        })
    }

    fn with<T>(&self, change: impl FnOnce(&mut Cluster) -> T) -> T {
        let mut cluster = self.cluster.lock().unwrap();
        let result = change(&mut cluster);
        self.revisions.send_replace(cluster.state.revision());
        result
    }

    fn runner(
        self: &Arc<Self>,
        controllers: Vec<Arc<dyn Controller>>,
    ) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        let cancel = CancellationToken::new();
        let runner =
            Runner::new(controllers, self.clone(), self.clone(), Arc::new(SystemClock::new()), Limits::default());
        (cancel.clone(), tokio::spawn(runner.run(cancel)))
    }

    /// Waits until the cluster is as asked.
    async fn until(&self, what: impl Fn(&Cluster) -> bool) {
        let mut revisions = self.revisions.subscribe();
        let waited = tokio::time::timeout(Duration::from_secs(20), async {
            while !what(&self.cluster.lock().unwrap()) {
                revisions.changed().await.unwrap();
            }
        });
        waited.await.unwrap();
    }
}

impl Views for Host {
    fn view(&self) -> View {
        self.cluster.lock().unwrap().view()
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.revisions.subscribe()
    }
}

#[async_trait]
impl Executor for Host {
    async fn execute(&self, _controller: &str, action: &Action) -> Result<(), ExecuteError> {
        let create = matches!(action, Action::Create { key, .. } if key.resource == *PODS);
        self.creates.fetch_add(usize::from(create), Ordering::SeqCst);
        self.most.fetch_max(self.under_way.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
        tokio::task::yield_now().await;
        self.under_way.fetch_sub(1, Ordering::SeqCst);
        let refuse = self.refusals.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
        if refuse {
            return Err(ExecuteError::Refused("quota".into()));
        }
        self.with(|cluster| cluster.execute(action))
    }
}

fn with_set(replicas: i64) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.put(json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "web", "namespace": "x"},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": []}},
        },
    }));
    cluster
}

#[tokio::test]
async fn changes_become_writes_until_it_is_stopped() {
    let host = Host::new(with_set(3), 0);
    let (cancel, task) = host.runner(vec![Arc::new(Replicas::replica_sets())]);
    host.until(|cluster| cluster.names(&PODS).len() == 3).await;
    host.with(|cluster| cluster.remove(&Key::new(&PODS, "x", &cluster.names(&PODS)[0])));
    host.until(|cluster| cluster.names(&PODS).len() == 3).await;
    assert!(host.most.load(Ordering::SeqCst) > 1, "chains run side by side");
    cancel.cancel();
    task.await.unwrap();
    host.with(|cluster| cluster.remove(&Key::new(&PODS, "x", &cluster.names(&PODS)[0])));
    tokio::task::yield_now().await;
    assert_eq!(host.with(|cluster| cluster.names(&PODS).len()), 2);
}

#[tokio::test]
async fn what_is_refused_is_tried_again() {
    let host = Host::new(with_set(2), 7);
    let (cancel, task) = host.runner(vec![Arc::new(Replicas::replica_sets())]);
    host.until(|cluster| cluster.names(&PODS).len() == 2).await;
    cancel.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn creates_begin_slowly_and_stop_where_one_is_refused() {
    let carry_out = async |refusals, pods| {
        let host = Host::new(with_set(pods), refusals);
        let key = host.with(|cluster| crate::objects::keys(&cluster.view(), &crate::objects::REPLICA_SETS).remove(0));
        let plan = host.with(|cluster| {
            let now = cluster.now();
            Replicas::replica_sets().plan(&cluster.view(), &key, &now)
        });
        let clock = Arc::new(SystemClock::new());
        let scribe = Arc::new(Scribe::new(host.clone(), host.clone(), clock.clone()));
        let hands = Hands::new("c", host.clone(), host.clone(), clock, scribe, 128);
        let creates = Plan { gradual: plan.gradual, ..Plan::none() };
        let ended = Arc::new(hands).carry_out(creates).await;
        (matches!(ended, Ended::Well(_)), host.creates.load(Ordering::SeqCst))
    };
    assert_eq!(carry_out(0, 100).await, (true, 100));
    assert_eq!(carry_out(usize::MAX, 100).await, (false, 1));
}

/// Copies the ConfigMap `a` to `b`, and counts how often it plans.
struct Copy {
    plans: AtomicUsize,
}

impl Controller for Copy {
    fn name(&self) -> &'static str {
        "copy"
    }

    fn wants(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if change.key().resource == *CONFIG_MAPS { vec![change.key().clone()] } else { Vec::new() }
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        crate::objects::keys(view, &CONFIG_MAPS)
    }

    fn plan(&self, view: &View, _key: &WorkKey, _now: &Now) -> Plan {
        self.plans.fetch_add(1, Ordering::SeqCst);
        let mut plan = Plan::none();
        let key = Key::new(&CONFIG_MAPS, "x", "b");
        if view.get(&Key::new(&CONFIG_MAPS, "x", "a")).is_some() && view.get(&key).is_none() {
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "b", "namespace": "x"}});
            plan.push(Action::Create { key, object });
        }
        plan
    }
}

#[tokio::test]
async fn below_the_floor_of_history_everything_is_looked_at_again() {
    let host = Host::new(Cluster::default(), 0);
    let copy = Arc::new(Copy { plans: AtomicUsize::new(0) });
    let (cancel, task) = host.runner(vec![copy.clone()]);
    tokio::task::yield_now().await;
    // The write and the compaction are published as one View: the runner never sees the change itself.
    host.with(|cluster| {
        cluster.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "namespace": "x"}}));
        cluster.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "x"}}));
        let floor = cluster.state.revision();
        let ops = vec![Op::Compact { resource: CONFIG_MAPS.clone(), floor }];
        cluster.state.apply(1, &Txn { ops, ..Txn::default() });
    });
    host.until(|cluster| cluster.names(&CONFIG_MAPS) == ["a", "b", "c"]).await;
    assert!(copy.plans.load(Ordering::SeqCst) >= 2);
    cancel.cancel();
    task.await.unwrap();
}

/// Makes a ConfigMap `made-NAME` for each one, and panics over those that are called `wrong`, and over changes of other things.
#[derive(Default)]
struct Clumsy {
    /// How often it has tried the wrong one.
    tries: AtomicUsize,
}

impl Controller for Clumsy {
    fn name(&self) -> &'static str {
        "clumsy"
    }

    fn wants(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        assert_eq!(change.key().resource, *CONFIG_MAPS, "as the test wants it");
        vec![change.key().clone()]
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        crate::objects::keys(view, &CONFIG_MAPS)
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        if key.name() == "wrong" {
            self.tries.fetch_add(1, Ordering::SeqCst);
            panic!("as the test wants it");
        }
        let mut plan = Plan::none();
        let name = format!("made-{}", key.name());
        let made = Key::new(&CONFIG_MAPS, "x", &name);
        if !key.name().starts_with("made") && view.get(&made).is_none() {
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "x"}});
            plan.push(Action::Create { key: made, object });
        }
        plan
    }
}

#[tokio::test]
async fn a_planner_that_panics_over_one_key_goes_on_with_the_others_and_so_do_all_controllers() {
    let mut cluster = with_set(2);
    let map =
        |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "x"}});
    cluster.put(map("wrong"));
    cluster.put(map("a"));
    let host = Host::new(cluster, 0);
    let clumsy = Arc::new(Clumsy::default());
    let (cancel, task) = host.runner(vec![clumsy.clone(), Arc::new(Replicas::replica_sets())]);
    host.until(|cluster| cluster.names(&CONFIG_MAPS) == ["a", "made-a", "wrong"] && cluster.names(&PODS).len() == 2)
        .await;
    host.with(|cluster| cluster.put(map("b")));
    host.until(|cluster| cluster.names(&CONFIG_MAPS) == ["a", "b", "made-a", "made-b", "wrong"]).await;
    while clumsy.tries.load(Ordering::SeqCst) < 4 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(crate::panics::counted()["clumsy"] >= 4);
    assert!(!task.is_finished());
    cancel.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn nothing_is_made_in_a_namespace_that_is_being_deleted() {
    let mut cluster = with_set(2);
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x", "deletionTimestamp": "2026-01-01T00:00:00Z"},
    }));
    let host = Host::new(cluster, 0);
    let (cancel, task) = host.runner(vec![Arc::new(Replicas::replica_sets())]);
    // The set's status is written, as ever.
    host.until(|cluster| cluster.json(&Key::new(&crate::objects::REPLICA_SETS, "x", "web"))["status"].is_object())
        .await;
    cancel.cancel();
    task.await.unwrap();
    assert_eq!(host.creates.load(Ordering::SeqCst), 0);
}

/// Blocks in its planner until the channel's sender is dropped.
struct Slow(Mutex<std::sync::mpsc::Receiver<()>>);

impl Controller for Slow {
    fn name(&self) -> &'static str {
        "slow"
    }

    fn wants(&self, _change: &Change, _view: &View) -> Vec<WorkKey> {
        Vec::new()
    }

    fn all(&self, _view: &View) -> Vec<WorkKey> {
        vec![Key::new(&CONFIG_MAPS, "x", "slow")]
    }

    fn plan(&self, _view: &View, _key: &WorkKey, _now: &Now) -> Plan {
        self.0.lock().unwrap().recv().unwrap_err();
        Plan::none()
    }
}

#[tokio::test]
async fn no_controller_waits_for_anothers_slow_planner() {
    let host = Host::new(with_set(2), 0);
    let (release, blocked) = std::sync::mpsc::channel();
    let (cancel, task) = host.runner(vec![Arc::new(Slow(Mutex::new(blocked))), Arc::new(Replicas::replica_sets())]);
    host.until(|cluster| cluster.names(&PODS).len() == 2).await;
    drop(release);
    cancel.cancel();
    task.await.unwrap();
}
