use crate::replicas::ReplicasController;
use async_trait::async_trait;
use raftsman_reconciler::SystemClock;
use raftsman_reconciler::events::EventRecorder;
use raftsman_reconciler::objects::{CONFIG_MAPS, PODS};
use raftsman_reconciler::plan_executor::PlanExecutor;
use raftsman_reconciler::queue::Outcome;
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::{Action, ExecuteError, Now, Plan, WorkKey};
use raftsman_reconciler::{Controller, Executor, Limits, Runner, ViewSource};
use raftsman_state::Key;
use raftsman_state::{Change, Op, Txn, View};
use serde_json::json;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A test cluster that implements the runner's dependencies.
struct FakeApi {
    cluster: Mutex<Cluster>,
    revisions: watch::Sender<u64>,
    /// The number of writes to reject first.
    rejections: AtomicUsize,
    in_flight: AtomicUsize,
    max_in_flight: AtomicUsize,
    creates: AtomicUsize,
}

impl FakeApi {
    fn new(cluster: Cluster, rejections: usize) -> Arc<Self> {
        let revisions = watch::Sender::new(cluster.state.revision());
        let count = AtomicUsize::new;
        Arc::new(Self {
            cluster: Mutex::new(cluster),
            revisions,
            rejections: count(rejections),
            in_flight: count(0),
            max_in_flight: count(0),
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

    async fn wait_until(&self, condition: impl Fn(&Cluster) -> bool) {
        let mut revisions = self.revisions.subscribe();
        let waited = tokio::time::timeout(Duration::from_secs(20), async {
            while !condition(&self.cluster.lock().unwrap()) {
                revisions.changed().await.unwrap();
            }
        });
        waited.await.unwrap();
    }
}

impl ViewSource for FakeApi {
    fn view(&self) -> View {
        self.cluster.lock().unwrap().view()
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.revisions.subscribe()
    }
}

#[async_trait]
impl Executor for FakeApi {
    async fn execute(&self, _controller: &str, action: &Action) -> Result<(), ExecuteError> {
        let create = matches!(action, Action::Create { key, .. } if key.resource == *PODS);
        self.creates.fetch_add(usize::from(create), Ordering::SeqCst);
        self.max_in_flight.fetch_max(self.in_flight.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
        tokio::task::yield_now().await;
        self.in_flight.fetch_sub(1, Ordering::SeqCst);
        let reject = self.rejections.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
        if reject {
            return Err(ExecuteError::Rejected("quota".into()));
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
    let api = FakeApi::new(with_set(3), 0);
    let (cancel, task) = api.runner(vec![Arc::new(ReplicasController::replica_sets())]);
    api.wait_until(|cluster| cluster.names(&PODS).len() == 3).await;
    api.with(|cluster| cluster.remove(&Key::new(&PODS, "x", &cluster.names(&PODS)[0])));
    api.wait_until(|cluster| cluster.names(&PODS).len() == 3).await;
    assert!(api.max_in_flight.load(Ordering::SeqCst) > 1, "chains run concurrently");
    cancel.cancel();
    task.await.unwrap();
    api.with(|cluster| cluster.remove(&Key::new(&PODS, "x", &cluster.names(&PODS)[0])));
    tokio::task::yield_now().await;
    assert_eq!(api.with(|cluster| cluster.names(&PODS).len()), 2);
}

#[tokio::test]
async fn rejected_writes_are_retried() {
    let api = FakeApi::new(with_set(2), 7);
    let (cancel, task) = api.runner(vec![Arc::new(ReplicasController::replica_sets())]);
    api.wait_until(|cluster| cluster.names(&PODS).len() == 2).await;
    cancel.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn slow_start_stops_at_the_first_rejection() {
    let execute = async |rejections, pods| {
        let api = FakeApi::new(with_set(pods), rejections);
        let key = api.with(|cluster| {
            raftsman_reconciler::objects::keys(&cluster.view(), &raftsman_reconciler::objects::REPLICA_SETS).remove(0)
        });
        let plan = api.with(|cluster| {
            let now = cluster.now();
            ReplicasController::replica_sets().plan(&cluster.view(), &key, &now)
        });

        let clock = Arc::new(SystemClock::new());
        let recorder = Arc::new(EventRecorder::new(api.clone(), api.clone(), clock.clone()));
        let executor = PlanExecutor::new("c", api.clone(), api.clone(), clock, recorder, 128);

        let creates = Plan { slow_start: plan.slow_start, ..Plan::none() };
        let outcome = Arc::new(executor).execute(creates).await;
        (matches!(outcome, Outcome::Succeeded(_)), api.creates.load(Ordering::SeqCst))
    };

    assert_eq!(execute(0, 100).await, (true, 100));
    assert_eq!(execute(usize::MAX, 100).await, (false, 1));
}

/// Copies the ConfigMap `a` to `b`, and records the keys that it plans.
struct CopyController {
    planned: watch::Sender<Vec<WorkKey>>,
}

impl Controller for CopyController {
    fn name(&self) -> &'static str {
        "copy"
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if change.key().resource == *CONFIG_MAPS { vec![change.key().clone()] } else { Vec::new() }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        raftsman_reconciler::objects::keys(view, &CONFIG_MAPS)
    }

    fn plan(&self, view: &View, work_key: &WorkKey, _now: &Now) -> Plan {
        self.planned.send_modify(|keys| keys.push(work_key.clone()));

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
async fn compaction_triggers_a_full_resync() {
    let api = FakeApi::new(Cluster::default(), 0);
    let copy = Arc::new(CopyController { planned: watch::Sender::new(Vec::new()) });
    let (cancel, task) = api.runner(vec![copy.clone()]);
    tokio::task::yield_now().await;
    // The write and the compaction are published as one View: the runner never sees the change itself.
    api.with(|cluster| {
        cluster.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "namespace": "x"}}));
        cluster.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "x"}}));
        let floor = cluster.state.revision();
        let ops = vec![Op::Compact { resource: CONFIG_MAPS.clone(), floor }];
        cluster.state.apply(1, &Txn { ops, ..Txn::default() });
    });
    api.wait_until(|cluster| cluster.names(&CONFIG_MAPS) == ["a", "b", "c"]).await;

    // A batch ends with its time slice, so the other key may be planned later.
    let expected = ["a", "c"].map(|name| Key::new(&CONFIG_MAPS, "x", name));
    let mut planned = copy.planned.subscribe();
    let resynced = planned.wait_for(|keys| expected.iter().all(|key| keys.contains(key)));
    tokio::time::timeout(Duration::from_secs(20), resynced).await.unwrap().unwrap();

    cancel.cancel();
    task.await.unwrap();
}

/// Creates a ConfigMap `made-NAME` for each ConfigMap. Panics on the one named `wrong` and on changes of other
/// resources.
#[derive(Default)]
struct PanickingController {
    /// How often `wrong` was planned.
    tries: AtomicUsize,
}

impl Controller for PanickingController {
    fn name(&self) -> &'static str {
        "clumsy"
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        assert_eq!(change.key().resource, *CONFIG_MAPS, "deliberate test panic");
        vec![change.key().clone()]
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        raftsman_reconciler::objects::keys(view, &CONFIG_MAPS)
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        if key.name() == "wrong" {
            self.tries.fetch_add(1, Ordering::SeqCst);
            panic!("deliberate test panic");
        }

        let mut plan = Plan::none();
        let name = format!("made-{}", key.name());
        let target = Key::new(&CONFIG_MAPS, "x", &name);
        if !key.name().starts_with("made") && view.get(&target).is_none() {
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "x"}});
            plan.push(Action::Create { key: target, object });
        }

        plan
    }
}

#[tokio::test]
async fn planner_panic_affects_no_other_key_or_controller() {
    let mut cluster = with_set(2);
    let map =
        |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "x"}});
    cluster.put(map("wrong"));
    cluster.put(map("a"));

    let api = FakeApi::new(cluster, 0);
    let panicking = Arc::new(PanickingController::default());
    let (cancel, task) = api.runner(vec![panicking.clone(), Arc::new(ReplicasController::replica_sets())]);
    api.wait_until(|cluster| {
        cluster.names(&CONFIG_MAPS) == ["a", "made-a", "wrong"] && cluster.names(&PODS).len() == 2
    })
    .await;

    api.with(|cluster| cluster.put(map("b")));
    api.wait_until(|cluster| cluster.names(&CONFIG_MAPS) == ["a", "b", "made-a", "made-b", "wrong"]).await;

    while panicking.tries.load(Ordering::SeqCst) < 4 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(raftsman_util::panic_guard::counts()["clumsy"] >= 4);
    assert!(!task.is_finished());

    cancel.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn nothing_is_created_in_a_terminating_namespace() {
    let mut cluster = with_set(2);
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x", "deletionTimestamp": "2026-01-01T00:00:00Z"},
    }));

    let api = FakeApi::new(cluster, 0);
    let (cancel, task) = api.runner(vec![Arc::new(ReplicasController::replica_sets())]);
    // The ReplicaSet's status is still written.
    api.wait_until(|cluster| {
        cluster.json(&Key::new(&raftsman_reconciler::objects::REPLICA_SETS, "x", "web"))["status"].is_object()
    })
    .await;

    cancel.cancel();
    task.await.unwrap();
    assert_eq!(api.creates.load(Ordering::SeqCst), 0);
}

/// Blocks in its planner until the channel's sender is dropped.
struct SlowController(Mutex<std::sync::mpsc::Receiver<()>>);

impl Controller for SlowController {
    fn name(&self) -> &'static str {
        "slow"
    }

    fn affected_keys(&self, _change: &Change, _view: &View) -> Vec<WorkKey> {
        Vec::new()
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        vec![Key::new(&CONFIG_MAPS, "x", "slow")]
    }

    fn plan(&self, _view: &View, _key: &WorkKey, _now: &Now) -> Plan {
        self.0.lock().unwrap().recv().unwrap_err();
        Plan::none()
    }
}

#[tokio::test]
async fn no_controller_waits_for_anothers_slow_planner() {
    let api = FakeApi::new(with_set(2), 0);
    let (release, blocked) = std::sync::mpsc::channel();
    let (cancel, task) =
        api.runner(vec![Arc::new(SlowController(Mutex::new(blocked))), Arc::new(ReplicasController::replica_sets())]);
    api.wait_until(|cluster| cluster.names(&PODS).len() == 2).await;
    drop(release);
    cancel.cancel();
    task.await.unwrap();
}
