//! The order in which the runner plans keys, and what it delivers to each controller.

use crate::objects::{self, CONFIG_MAPS, SECRETS};
use crate::testing::Cluster;
use crate::{Action, Controller, ExecuteError, Executor, Limits, Now, Plan, Runner, SystemClock, ViewSource, WorkKey};
use parking_lot::Mutex;
use raftsman_state::{Change, Resource, View};
use serde_json::json;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

struct FakeApi {
    cluster: Mutex<Cluster>,
    revisions: watch::Sender<u64>,
}

impl FakeApi {
    fn new() -> Arc<Self> {
        Arc::new(Self { cluster: Mutex::default(), revisions: watch::Sender::new(0) })
    }

    fn put(&self, kind: &str, name: &str) {
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "x"}});
        let revision = self.cluster.lock().put(object).revision;
        self.revisions.send_replace(revision);
    }

    fn run(self: &Arc<Self>, controllers: Vec<Arc<dyn Controller>>) -> DropGuard {
        let cancel = CancellationToken::new();
        let clock = Arc::new(SystemClock::new());
        let runner = Runner::new(controllers, self.clone(), self.clone(), clock, Limits::default());
        tokio::spawn(runner.run(cancel.clone()));
        cancel.drop_guard()
    }
}

impl ViewSource for FakeApi {
    fn view(&self) -> View {
        self.cluster.lock().view()
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.revisions.subscribe()
    }
}

#[async_trait::async_trait]
impl Executor for FakeApi {
    async fn execute(&self, _controller: &str, action: &Action) -> Result<(), ExecuteError> {
        self.cluster.lock().execute(action)
    }
}

/// Watches ConfigMaps, and reports the names that it plans.
struct RecordingController {
    planned: mpsc::UnboundedSender<String>,
    /// `affected_keys` of the object `first` blocks until the sender is dropped.
    blocker: Option<Mutex<std::sync::mpsc::Receiver<()>>>,
    may_block: bool,
}

fn recording(
    blocker: Option<std::sync::mpsc::Receiver<()>>,
    may_block: bool,
) -> (Arc<dyn Controller>, mpsc::UnboundedReceiver<String>) {
    let (planned, names) = mpsc::unbounded_channel();
    (Arc::new(RecordingController { planned, blocker: blocker.map(Mutex::new), may_block }), names)
}

impl Controller for RecordingController {
    fn name(&self) -> &'static str {
        "recording"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource != *SECRETS
    }

    fn may_block(&self) -> bool {
        self.may_block
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if let Some(blocker) = self.blocker.as_ref().filter(|_| change.key().name() == "first") {
            blocker.lock().recv().unwrap_err();
        }
        vec![change.key().clone()]
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &CONFIG_MAPS)
    }

    fn plan(&self, _view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let _ = self.planned.send(key.name().to_owned());
        Plan::none()
    }
}

#[tokio::test]
async fn last_changes_before_the_leadership_are_planned_before_the_resync() {
    let api = FakeApi::new();
    (0..1000).for_each(|number| api.put("ConfigMap", &format!("old-{number:04}")));
    api.put("ConfigMap", "recent");
    let (controller, mut planned) = recording(None, false);
    let _running = api.run(vec![controller]);
    let mut before = 0;
    while planned.recv().await.unwrap() != "recent" {
        before += 1;
    }
    assert!(before < 1000, "the resync would plan it last");
    while planned.recv().await.unwrap() != "old-0500" {}
}

#[tokio::test]
async fn changes_bypass_a_blocked_controller_and_only_watched_ones_are_delivered() {
    let api = FakeApi::new();
    api.put("ConfigMap", "first");
    let (release, blocked) = std::sync::mpsc::channel();
    let (slow, _slow_planned) = recording(Some(blocked), true);
    let (controller, mut planned) = recording(None, false);

    let _running = api.run(vec![slow, controller]);
    assert_eq!(planned.recv().await.unwrap(), "first");

    api.put("Secret", "foreign");
    // No resync lists a Service.
    api.put("Service", "watched");
    let mut name = planned.recv().await.unwrap();
    while name == "first" {
        name = planned.recv().await.unwrap();
    }
    assert_eq!(name, "watched");

    drop(release);
}

#[tokio::test]
async fn new_changes_do_not_wait_for_the_replay() {
    let api = FakeApi::new();
    api.put("ConfigMap", "first");
    let (release, blocked) = std::sync::mpsc::channel();
    let (controller, mut planned) = recording(Some(blocked), false);
    let (separate, mut started) = recording(None, true);
    let _running = api.run(vec![controller, separate]);
    assert_eq!(started.recv().await.unwrap(), "first");
    api.put("Service", "new");
    assert_eq!(planned.recv().await.unwrap(), "new");
    drop(release);
    assert_eq!(planned.recv().await.unwrap(), "first");
}
