//! Keeps this master's list of problems, and serves it.

use crate::Surveyor;
use crate::alerts::{self, Alerting};
use crate::rules::SHORT_GRACE;
use crate::rules::masters::{self, Observer};
use crate::snapshot::{Entry, Right, Snapshot};
use crate::tracker::{self, Tracker};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use parking_lot::Mutex;
use raftsman_api::problems::{Problem, ProblemList, State, Unknown, plain};
use raftsman_apiserver::auth::{Attributes, UserInfo};
use raftsman_apiserver::write::Api;
use raftsman_config::HostConfig;
use raftsman_master_base::{LeaderStatus, tables};
use raftsman_state::{Resource, View, level};
use raftsman_util::metrics::Registry;
use raftsman_util::panic_guard::{Panicked, restart_on_panic, try_catch_blocking};
use raftsman_util::task::SpawnBoxed as _;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// For metrics and alerts. A master that dies notifies nobody, so the others must ask.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Changes of objects are collected for this long, so that a pod that starts is judged once.
const SYNC_DELAY: Duration = Duration::from_secs(1);
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);
/// Users who cannot see the masters get a snapshot of up to this age, so they cannot keep the masters asking each other.
const SHARED_SNAPSHOT_AGE: Duration = Duration::from_secs(2);
/// Metrics call an older snapshot unknown.
const MAX_SNAPSHOT_AGE: Duration = Duration::from_secs(30);
/// A master whose state no quorum has confirmed for this long has been paused or stalled.
const MAX_CONFIRMATION_AGE: Duration = Duration::from_secs(10);
const MAX_LISTED: usize = 500;

/// Names no node, because every user gets it.
const UNCONFIRMED_NODES: &str = "the leader has not yet confirmed that all nodes are alive";

const MEMBERS_PATH: &str = "/raftsman/v1/members";
/// A user who may list all of these sees the problems of all workloads.
const WORKLOAD_RESOURCES: [&str; 8] = [
    "pods",
    "apps/deployments",
    "apps/statefulsets",
    "apps/daemonsets",
    "apps/replicasets",
    "replicationcontrollers",
    "batch/jobs",
    "persistentvolumeclaims",
];

/// This master's view of what is wrong.
///
/// A snapshot is current if a quorum confirmed this master's state while it was taken. Otherwise it is marked as
/// unknown, and has the problems of objects as they were when that last happened. It is also unknown while a new leader has
/// not heard from all nodes. Nothing here fails: what cannot be found out is unknown.
pub struct ProblemMonitor {
    master: String,
    api: Arc<Api>,
    surveyor: Box<dyn Surveyor>,
    tracker: Arc<Mutex<Tracker>>,
    /// Held during a refresh, whose result then serves all who have waited for it.
    history: tokio::sync::Mutex<History>,
    /// With the time at which its refresh began.
    latest: Mutex<Option<(Instant, Arc<Snapshot>)>>,
    /// When the last refresh ended, if it had a quorum.
    confirmed: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct History {
    last_current: Option<Timestamp>,
    /// When the reported problems were first seen, by ID.
    starts: HashMap<String, Timestamp>,
}

impl History {
    fn date(&mut self, problems: Vec<Problem>, now: Timestamp) -> Vec<Problem> {
        let start = |problem: &Problem| self.starts.get(&problem.id).copied().or(problem.start()).unwrap_or(now);
        let starts: Vec<Timestamp> = problems.iter().map(start).collect();

        self.starts = problems.iter().map(|problem| problem.id.clone()).zip(starts.iter().copied()).collect();
        problems.into_iter().zip(starts).map(|(problem, start)| problem.since(start)).collect()
    }
}

impl ProblemMonitor {
    pub fn new(master: &str, api: Arc<Api>, surveyor: Box<dyn Surveyor>) -> Self {
        Self {
            master: master.to_owned(),
            api,
            surveyor,
            tracker: Arc::default(),
            history: tokio::sync::Mutex::default(),
            latest: Mutex::default(),
            confirmed: Mutex::default(),
        }
    }

    /// Follows the cluster and sends alerts until the result is dropped.
    pub fn spawn(self: &Arc<Self>, config: &HostConfig, status: Arc<LeaderStatus>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        let situation = alerts::spawn_senders(&mut tasks, config, self.api.store(), status);

        let monitor = self.clone();
        tasks.spawn_boxed(async move { restart_on_panic("problem-tracker", || monitor.follow_objects()).await });

        let monitor = self.clone();
        tasks.spawn_boxed(
            async move { restart_on_panic("problems", || monitor.refresh_periodically(&situation)).await },
        );

        tasks
    }

    /// Not left to the next refresh, because a grace period can begin when a change is first seen.
    async fn follow_objects(&self) {
        let store = self.api.store();
        let resources = tracker::resources();

        loop {
            tokio::time::sleep(SYNC_DELAY).await;
            let changed = tables::changed(&**store, &resources, &store.view());

            // The first view must be a current one, which only a refresh can tell.
            let time = self.change_time(Timestamp::now());
            let synced = self.with_tracker(move |tracker, view| tracker.is_loaded().then(|| tracker.sync(view, time)));
            if let Err(panicked) = synced.await {
                panicked.record("problem-tracker", "judging objects");
            }
            changed.await;
        }
    }

    /// When a change that this master sees `now` took place. What it catches up with after it was cut off or paused may have
    /// any age, and a grace period that began only now would give an all-clear that the other masters do not.
    fn change_time(&self, now: Timestamp) -> Timestamp {
        let is_following = self.confirmed.lock().is_some_and(|at| at.elapsed() < MAX_CONFIRMATION_AGE);

        if is_following { now } else { now.checked_sub(SHORT_GRACE).unwrap_or(now) }
    }

    async fn refresh_periodically(&self, situation: &watch::Sender<Arc<alerts::Situation>>) {
        let mut alerting = Alerting::default();

        loop {
            let snapshot = self.snapshot(SHARED_SNAPSHOT_AGE).await;
            if situation.receiver_count() > 0 {
                let leading = self.api.store().leadership().borrow().leading;
                situation.send_replace(Arc::new(alerting.observe(&snapshot, leading, Instant::now())));
            }

            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    /// Takes the view under the lock, so that the tracker never gets an older one than before.
    async fn with_tracker<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Tracker, &View) -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let tracker = self.tracker.clone();
        let store = self.api.store().clone();

        try_catch_blocking(move || {
            let mut tracker = tracker.lock();
            work(&mut tracker, &store.view())
        })
        .await
    }

    /// A snapshot whose refresh began at most `max_age` before this call.
    async fn snapshot(&self, max_age: Duration) -> Arc<Snapshot> {
        let requested = Instant::now();
        let cached = || {
            let (began, snapshot) = self.latest.lock().clone()?;
            (began + max_age > requested).then_some(snapshot)
        };

        if let Some(snapshot) = cached() {
            return snapshot;
        }
        let mut history = self.history.lock().await;
        if let Some(snapshot) = cached() {
            return snapshot;
        }

        let began = Instant::now();
        let snapshot = Arc::new(self.refresh(&mut history).await);
        *self.latest.lock() = Some((began, snapshot.clone()));
        snapshot
    }

    async fn refresh(&self, history: &mut History) -> Snapshot {
        let (mut no_quorum, survey) = tokio::join!(self.check_quorum(), self.surveyor.survey());

        // The leader stops reporting a silent node once it has marked it, so this master needs that write.
        if no_quorum.is_none() && survey.revision() > self.api.store().view().revision() {
            no_quorum = self.check_quorum().await;
        }

        let has_quorum = no_quorum.is_none();
        let is_settling = !survey.confirms_nodes();
        let now = Timestamp::now();
        if has_quorum {
            history.last_current = Some(now);
        }

        let cluster_level = level::cluster_level(&self.api.store().view());
        let observer = Observer { name: &self.master, no_quorum: no_quorum.as_deref(), cluster_level, now };
        let judged = masters::judge(&survey, &observer);
        let reported = history.date([judged, survey.task_problems].concat(), now);

        let mut entries: Vec<Entry> = reported.into_iter().map(Entry::reported).collect();
        let mut reason = no_quorum.map(|_| format!("master {} has no quorum", self.master));

        // Time stands still for stale objects. Those from before a restart can have any age, and are left out.
        if let Some(time) = history.last_current {
            let change_time = self.change_time(now).min(time);
            let judge = move |tracker: &mut Tracker, view: &View| {
                tracker.sync(view, change_time);
                tracker.entries(view, time)
            };
            match self.with_tracker(judge).await {
                Ok(found) => entries.extend(found),
                Err(panicked) => {
                    panicked.record("problems", "judging objects");
                    reason.get_or_insert_with(|| {
                        format!("master {} failed to judge the objects; see its log", self.master)
                    });
                }
            }
        }

        *self.confirmed.lock() = has_quorum.then(Instant::now);

        let since = history.last_current.map(Time);
        let unknown = match reason {
            Some(reason) => Some(Unknown { reason: plain(&reason), settling: false, since }),
            None => is_settling.then(|| Unknown { reason: UNCONFIRMED_NODES.to_owned(), settling: true, since }),
        };
        Snapshot { time: now, unknown, entries }
    }

    /// Catches up with all acknowledged writes. Returns why this master has no quorum, if it has none.
    async fn check_quorum(&self) -> Option<String> {
        let store = self.api.store();
        if let Ok(Ok(_)) = tokio::time::timeout(QUORUM_TIMEOUT, store.read()).await {
            return None;
        }

        // One slow read is no outage: a master is ready if another has succeeded within the last seconds.
        let health = store.health().borrow().clone();
        (!health.ready).then_some(health.reason)
    }

    /// The problems that the user may read.
    pub async fn list(&self, user: &UserInfo) -> ProblemList {
        let max_age = if self.has_right(user, &Right::Masters) { Duration::ZERO } else { SHARED_SNAPSHOT_AGE };
        let snapshot = self.snapshot(max_age).await;

        let mut decisions = HashMap::<Right, bool>::new();
        let mut has_right =
            |right: &Right| *decisions.entry(right.clone()).or_insert_with(|| self.has_right(user, right));

        let mut problems = snapshot.problems(&mut has_right);
        let state = match &snapshot.unknown {
            Some(_) => State::Unknown,
            None if problems.iter().all(Problem::is_notice) => State::Ok,
            None => State::Problems,
        };

        let everywhere = |resource: &str| Right::list(&Resource::from(resource), "");
        let parts = [
            ("masters", has_right(&Right::Masters)),
            ("nodes", has_right(&everywhere("nodes"))),
            ("workloads", WORKLOAD_RESOURCES.into_iter().all(|resource| has_right(&everywhere(resource)))),
        ];
        let hidden = parts.into_iter().filter(|(_, is_readable)| !is_readable).map(|(part, _)| part.to_owned());

        let omitted = problems.len().saturating_sub(MAX_LISTED);
        problems.truncate(MAX_LISTED);

        ProblemList {
            master: self.master.clone(),
            time: Time(snapshot.time),
            state,
            unknown: snapshot.unknown.clone(),
            hidden: hidden.collect(),
            omitted,
            problems,
        }
    }

    fn has_right(&self, user: &UserInfo, right: &Right) -> bool {
        let attributes = match right {
            Right::Masters => {
                Attributes { verb: "get".to_owned(), path: MEMBERS_PATH.to_owned(), ..Attributes::default() }
            }
            Right::List { resource, namespace } => Attributes {
                verb: "list".to_owned(),
                group: resource.group().to_owned(),
                resource: resource.plural().to_owned(),
                namespace: namespace.clone(),
                ..Attributes::default()
            },
        };

        self.api.allows(user, &attributes)
    }

    /// In Prometheus' text format. No label names an object, because a scraper may not read them all.
    pub fn metrics(&self) -> String {
        let latest = self.latest.lock().clone();
        let snapshot = latest.filter(|(began, _)| began.elapsed() < MAX_SNAPSHOT_AGE).map(|(_, snapshot)| snapshot);
        let problems = snapshot.as_ref().map(|snapshot| snapshot.all_problems()).unwrap_or_default();

        let mut counts = BTreeMap::<[String; 3], u64>::new();
        for Problem { reason, severity, scope, .. } in problems {
            *counts.entry([reason, severity.as_str().to_owned(), scope.as_str().to_owned()]).or_default() += 1;
        }

        let mut registry = Registry::default();
        let help = "Entries in this master's list of problems, which `raftsman status` shows.";
        registry.const_gauges("raftsman_problems", help, ["reason", "severity", "scope"], counts);

        // Alert rules ignore a stale master's problems. All masters settle at once, which would resolve every alert.
        let is_unknown = snapshot.is_none_or(|snapshot| snapshot.is_stale());
        let help = "1 while this master's list of problems may be stale, as without a quorum.";
        registry.const_gauge("raftsman_problems_unknown", help, u64::from(is_unknown));

        registry.encode()
    }
}
