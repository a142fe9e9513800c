//! Hands news to those whom they concern: workers and the network.

use super::network::Networking;
use super::shared::Shared;
use super::worker::{Wake, Wanted, Worker};
use crate::contain::{Again, blocking, caught, caught_now};
use crate::plan::{Allocation, Claim, Pending, Rejection, Resizing, admit, enlarge, is_final, summary};
use crate::pressure::pressed;
use crate::promise::has_begun;
use crate::spec::{needs_app_armor, unlisted_sysctl};
use crate::statics::is_static;
use crate::stream::Told;
use crate::world::{Change, Name, World, names, scrubber};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodSpec as DeclaredSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_api::volumes::RECYCLE_PREDATES_RESTORE;
use raftsman_proto::v1::VolumeReport;
use raftsman_runtime::border::{PodStatus as Observed, RuntimeEvent};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;

const MAILBOX: usize = 64;
/// Killed pods are gone after this.
const GOING: Duration = Duration::from_secs(5);

struct Handle {
    name: Name,
    /// The pod is known to come from the API. A static pod of its name does not wait for its grace period.
    from_api: bool,
    wanted: watch::Sender<Wanted>,
    waker: mpsc::Sender<Wake>,
    task: Id,
    /// What it takes of the node; `None`: nothing, for it was not admitted.
    claim: Option<Claim>,
    /// What it was given of what it asks for.
    allocation: Allocation,
    /// It has ended: it takes nothing any more, though the masters may not know yet.
    over: Arc<AtomicBool>,
}

/// The loop.
pub struct MainLoop {
    pub(super) shared: Arc<Shared>,
    told: mpsc::UnboundedReceiver<Told>,
    network: mpsc::UnboundedSender<Vec<Change>>,
    workers: HashMap<String, Handle>,
    tasks: JoinSet<()>,
    row: Option<Row>,
    /// Released volumes that were scrubbed, or are being, until the masters have taken them up: uids by name.
    scrubbed: HashMap<String, String>,
    /// Pods that ask for more than there is beside the others, by uid.
    deferred: BTreeSet<String>,
    /// Every pod of the runtime has a worker, so a pod without one has no containers.
    pub(super) adopted_all: bool,
}

/// A row of renewals of which the masters have told everything, while fenced pods that are no longer this node's go.
struct Row {
    number: u32,
    going: HashSet<String>,
    since: Instant,
}

impl MainLoop {
    /// With the stream's news.
    pub fn new(shared: Arc<Shared>, told: mpsc::UnboundedReceiver<Told>) -> (Self, impl Future<Output = ()> + Send) {
        let (network, mut changes) = mpsc::unbounded_channel();
        let all = Arc::clone(&shared);
        let networking = async move {
            let mut again = Again::new();
            while let Err(panic) = caught(async { Networking::new(Arc::clone(&all)).run(&mut changes).await }).await {
                panic.log("", "keeping the node's network");
                again.pause().await;
            }
        };
        (
            Self {
                shared,
                told,
                network,
                workers: HashMap::new(),
                tasks: JoinSet::new(),
                row: None,
                scrubbed: HashMap::new(),
                deferred: BTreeSet::new(),
                adopted_all: false,
            },
            networking,
        )
    }

    /// Works until `shutdown`; pods go on.
    pub async fn run(mut self, shutdown: CancellationToken) {
        // Before the first look, so that nothing is missed between.
        let mut events = self.shared.pods.events();
        self.begin_with().await;
        loop {
            let going = self.row.as_ref().map_or(GOING, |row| GOING.saturating_sub(row.since.elapsed()));
            tokio::select! {
                () = shutdown.cancelled() => break,
                told = self.told.recv() => match told {
                    Some(told) => if let Err(panic) = caught(self.told(told)).await {
                        panic.log("", "taking in what the masters said");
                    },
                    None => break,
                },
                event = events.recv() => match event {
                    Ok(RuntimeEvent::Pod { uid }) => self.wake(&uid),
                    Ok(RuntimeEvent::Resync) | Err(RecvError::Lagged(_)) => self.wake_all(),
                    Err(RecvError::Closed) => break,
                },
                () = tokio::time::sleep(going), if self.row.is_some() => self.open(),
                Some(ended) = self.tasks.join_next_with_id() => {
                    self.ended(ended.map_or_else(|error| error.id(), |(id, ())| id));
                }
            }
        }
        self.tasks.shutdown().await;
    }

    async fn told(&mut self, told: Told) {
        match told {
            Told::Changed(changes) => {
                for change in &changes {
                    if let Err(panic) = caught_now(|| self.changed(change)) {
                        panic.log("", &format!("taking in a change of {change:?}"));
                    }
                }
                self.ask_again();
                let _ = self.network.send(changes);
            }
            Told::Statics(pods) => self.statics(pods),
            Told::Synced(row) => {
                self.shared.volumes.directories.wake();
                let going = self.clean().await;
                self.tend_mirrors();
                self.row = Some(Row { number: row, going, since: Instant::now() });
                self.open();
            }
            Told::Word(uid, promise) => {
                if let Some(handle) = self.workers.get(&uid) {
                    let waker = handle.waker.clone();
                    if let Err(mpsc::error::TrySendError::Full(wake)) = waker.try_send(Wake::Word(promise)) {
                        tokio::spawn(async move { waker.send(wake).await });
                    }
                }
            }
            Told::End(uid, ending) => {
                if let Some(handle) = self.workers.get(&uid) {
                    let waker = handle.waker.clone();
                    tokio::spawn(async move { waker.send(Wake::End(ending)).await });
                }
            }
            Told::Gone(uid) => {
                if let Some(handle) = self.workers.get(&uid) {
                    handle.wanted.send_modify(|wanted| wanted.orphan = true);
                }
            }
        }
    }

    pub(super) fn changed(&mut self, change: &Change) {
        match change {
            Change::Pod(name) => {
                self.pod_changed(name);
                self.tend_mirror(name);
                self.shared.volumes.directories.wake();
            }
            Change::Secret(_) | Change::ConfigMap(_) | Change::Trust | Change::Claim(_) => self.content_changed(change),
            Change::Driver(_) => {
                self.shared.volumes.drivers.tell();
                self.content_changed(change);
            }
            Change::Volume(name) => {
                self.scrub(name);
                self.shared.volumes.directories.wake();
            }
            Change::Node(name) if *name == self.shared.config.name => self.shared.own_node.notify_one(),
            Change::Service(_) | Change::Node(_) | Change::Address(_) => {}
            Change::Silence | Change::Backend | Change::Policies => {}
        }
    }

    /// The pods that are known without masters: those that have begun here first, which are not judged again, then the others
    /// in the order in which they were made.
    async fn begin_with(&mut self) {
        let here = self.shared.pods.pods().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the pods of this machine: their status says which have begun");
            Vec::new()
        });
        let here: HashSet<String> = here.into_iter().map(|pod| pod.spec.uid).collect();
        let mut known: Vec<(bool, Option<Timestamp>, Name)> = Vec::new();
        for (name, pod) in self.shared.world.read().pods() {
            let begun = has_begun(pod) || pod.metadata.uid.as_ref().is_some_and(|uid| here.contains(uid));
            known.push((!begun, pod.metadata.creation_timestamp.as_ref().map(|time| time.0), name.clone()));
        }
        known.sort();
        for (new, _, name) in &known {
            self.pod_is(name, *new);
        }
        // What they ask for since an earlier agent has looked at them is judged when all are known.
        for (_, _, name) in known.iter().filter(|(new, ..)| !new) {
            self.pod_is(name, false);
        }
    }

    /// Removes what is on a released volume, once: it may have another claim as soon as the masters hear of that.
    fn scrub(&mut self, name: &str) {
        let world = self.shared.world.read();
        let volume = world.volume(name).cloned();
        let Some(volume) = volume.filter(|volume| scrubber(volume) == Some(&self.shared.config.name)) else {
            self.scrubbed.remove(name);
            return;
        };
        let uid = volume.metadata.uid.clone().unwrap_or_default();
        // The next full sync brings an order again that is not current now.
        if !world.has_current_recycle_order(name)
            || self.scrubbed.insert(name.to_owned(), uid.clone()).as_ref() == Some(&uid)
        {
            return;
        }
        if world.freshness.void_orders.contains(&uid) {
            let (name, error) = (name.to_owned(), RECYCLE_PREDATES_RESTORE.to_owned());
            self.shared.outbox.volume(VolumeReport { name, uid, error, ..VolumeReport::default() });
            return;
        }
        let (shared, name) = (Arc::clone(&self.shared), name.to_owned());
        tokio::spawn(async move {
            let host = Arc::clone(&shared.volumes);
            let done = blocking(move || crate::volumes::scrub(&volume, &host)).await;
            let error = match done {
                Ok(Ok(())) => String::new(),
                Ok(Err(error)) => error.to_string(),
                Err(panic) => panic.log("", "removing what is on a released volume").to_string(),
            };
            let scrubbed = error.is_empty();
            shared.outbox.volume(VolumeReport { name, uid, scrubbed, error, ..VolumeReport::default() });
        });
    }

    fn pod_changed(&mut self, name: &Name) {
        self.pod_is(name, true);
    }

    /// `judge`: if it has no worker yet, the node looks whether it can take it.
    fn pod_is(&mut self, name: &Name, judge: bool) {
        let pod = self.shared.world.read().pod(name).cloned();
        let uid = pod.as_ref().and_then(|pod| pod.metadata.uid.clone()).unwrap_or_default();
        for (other, handle) in &self.workers {
            if handle.name == *name && *other != uid {
                handle.wanted.send_if_modified(|wanted| !std::mem::replace(&mut wanted.orphan, true));
            }
        }
        let Some(pod) = pod.filter(|_| !uid.is_empty()) else {
            return;
        };
        match self.workers.get(&uid) {
            Some(_) => self.go_on(&uid, &pod),
            // Two static pods of one name are one after the other: masters see to that for theirs.
            None if is_static(&pod) && self.workers.values().any(|other| other.name == *name && !other.from_api) => {}
            None => {
                let allocation = if judge { Allocation::of(&pod) } else { Allocation::told(&pod) };
                let pod = allocation.give(&pod);
                let claim = Claim::of(&pod);
                let rejected = if judge { self.admit(&pod, &claim).err() } else { None };
                let claim = Some(claim).filter(|_| rejected.is_none());
                self.begin(
                    uid,
                    name.clone(),
                    Wanted { pod, orphan: false, resizing: Resizing::default() },
                    claim,
                    rejected,
                );
            }
        }
    }

    /// A pod that has a worker is told what it is now. More of the node it gets only if there is more.
    fn go_on(&mut self, uid: &str, pod: &Arc<Pod>) {
        let Some(handle) = self.workers.get(uid) else { return };
        let (asked, mut resizing) = (Allocation::of(pod), handle.wanted.borrow().resizing.clone());
        resizing.pending = None;
        self.deferred.remove(uid);
        let (mut allocation, mut claim) = (None, None);
        if let Some(held) = handle.claim.as_ref().filter(|_| asked != handle.allocation && !is_over(pod)) {
            let own = Claim::of(pod);
            match self.enlarged(uid, held, &own) {
                Ok(()) => {
                    resizing.given = Some((pod.metadata.generation.unwrap_or(0), summary(pod)));
                    (allocation, claim) = (Some(asked), Some(own));
                }
                Err((reason, message)) => {
                    resizing.pending = Some(Pending { reason, message, asked: summary(pod) });
                    if reason == "Deferred" {
                        self.deferred.insert(uid.to_owned());
                    }
                }
            }
        }
        let Some(handle) = self.workers.get_mut(uid) else { return };
        if let Some(allocation) = allocation {
            (handle.allocation, handle.claim) = (allocation, claim);
        }
        let pod = if handle.claim.is_some() { handle.allocation.give(pod) } else { Arc::clone(pod) };
        handle.wanted.send_replace(Wanted { pod, orphan: false, resizing });
    }

    fn enlarged(&self, uid: &str, held: &Claim, own: &Claim) -> Result<(), (&'static str, String)> {
        let world = self.shared.world.read();
        let Some(node) = world.node(&self.shared.config.name) else { return Ok(()) };
        enlarge(held, own, &self.claims(&world, uid), node)
    }

    /// Something may have become free: who waits for that is judged again, the more important first.
    fn ask_again(&mut self) {
        let waits = |uid: &String| {
            let handle = self.workers.get(uid)?;
            let pod = self.shared.world.read().pod(&handle.name).cloned()?;
            let (held, own) = (handle.claim.as_ref()?, Claim::of(&pod));
            let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
            let fits = self.enlarged(uid, held, &own).is_ok();
            fits.then(|| (std::cmp::Reverse(priority), uid.clone(), pod))
        };
        let mut ready: Vec<_> = self.deferred.iter().filter_map(waits).collect();
        ready.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        for (_, uid, pod) in ready {
            self.go_on(&uid, &pod);
        }
    }

    /// A pod of this name has a worker.
    pub(super) fn works_on(&self, name: &Name) -> bool {
        self.workers.values().any(|handle| handle.name == *name)
    }

    /// The pod with this uid has a worker.
    pub(super) fn has_worker(&self, uid: &str) -> bool {
        self.workers.contains_key(uid)
    }

    /// Whether the node takes this pod beside those that it has.
    fn admit(&self, pod: &Pod, claim: &Claim) -> Result<(), Rejection> {
        if *self.shared.leaving.borrow() {
            let message = "Pod was rejected as the node is shutting down.".to_owned();
            return Err(Rejection { reason: "NodeShutdown".to_owned(), message });
        }
        if let Some(rejection) = needs_app_armor(pod).filter(|_| !self.shared.machine.app_armor && !is_over(pod)) {
            return Err(rejection);
        }
        if let Some(rejection) = unlisted_sysctl(pod, &self.shared.config.kubelet).filter(|_| !is_over(pod)) {
            return Err(rejection);
        }
        let conditions: Vec<_> = self.shared.pressure.borrow().keys().copied().collect();
        if let Some(rejection) = pressed(pod, &conditions).filter(|_| !is_over(pod)) {
            return Err(rejection);
        }
        let world = self.shared.world.read();
        let Some(node) = world.node(&self.shared.config.name).filter(|_| !is_over(pod)) else {
            return Ok(());
        };
        let own = pod.metadata.uid.as_deref().unwrap_or_default();
        admit(pod, claim, &self.claims(&world, own), node)
    }

    /// What the node's pods take of it, but the one with this uid.
    fn claims(&self, world: &World, but: &str) -> Vec<&Claim> {
        let lives = |(uid, handle): &(&String, &Handle)| {
            let same = |pod: &&Arc<Pod>| pod.metadata.uid.as_ref() == Some(*uid) && !is_over(pod);
            world.pod(&handle.name).filter(same).is_some()
        };
        let others = self.workers.iter().filter(|(uid, handle)| *uid != but && !handle.over.load(Ordering::SeqCst));
        others.filter(lives).filter_map(|(_, handle)| handle.claim.as_ref()).collect()
    }

    fn begin(&mut self, uid: String, name: Name, wanted: Wanted, claim: Option<Claim>, rejected: Option<Rejection>) {
        let from_api = !wanted.orphan && !is_static(&wanted.pod);
        let (sender, receiver) = watch::channel(wanted);
        let (waker, wakes) = mpsc::channel(MAILBOX);
        let worker = Worker::new(Arc::clone(&self.shared), uid.clone(), receiver, rejected, (waker.clone(), wakes));
        let (over, allocation) = (Arc::clone(&worker.over), Allocation::of(&sender.borrow().pod));
        let task = self.tasks.spawn(worker.run()).id();
        self.shared.volumes.directories.pods_with_worker.lock().insert(uid.clone());
        self.workers.insert(uid, Handle { name, from_api, wanted: sender, waker, task, claim, allocation, over });
    }

    fn ended(&mut self, id: Id) {
        let Some(uid) = self.workers.iter().find(|(_, handle)| handle.task == id).map(|(uid, _)| uid.clone()) else {
            return;
        };
        let name = self.workers.remove(&uid).map(|handle| handle.name).unwrap_or_default();
        self.deferred.remove(&uid);
        self.shared.volumes.directories.pods_with_worker.lock().remove(&uid);
        self.shared.volumes.directories.wake();
        self.ask_again();
        if self.shared.world.read().is_static(&name) {
            self.pod_changed(&name);
        }
        self.tend_mirror(&name);
        if let Some(row) = &mut self.row {
            row.going.remove(&uid);
            self.open();
        }
    }

    fn wake(&self, uid: &str) {
        if let Some(handle) = self.workers.get(uid) {
            // A full mailbox wakes it as well.
            let _ = handle.waker.try_send(Wake::Runtime);
        }
    }

    fn wake_all(&self) {
        self.workers.keys().for_each(|uid| self.wake(uid));
    }

    /// Wakes those whose pods name the object.
    fn content_changed(&self, change: &Change) {
        for handle in self.workers.values().filter(|handle| names(&handle.wanted.borrow().pod, change)) {
            let waker = handle.waker.clone();
            if let Err(mpsc::error::TrySendError::Full(wake)) = waker.try_send(Wake::Content) {
                tokio::spawn(async move { waker.send(wake).await });
            }
        }
    }

    /// What is no longer this node's goes before anything of a new row runs; for a while: one that does not end keeps no
    /// other one frozen.
    fn open(&mut self) {
        if let Some(row) = self.row.take_if(|row| row.going.is_empty() || row.since.elapsed() >= GOING) {
            self.shared.told.send_if_modified(|told| std::mem::replace(told, row.number) != row.number);
        }
    }

    /// The picture is complete: what the runtime has beyond it goes. Gives the fenced pods among that.
    async fn clean(&mut self) -> HashSet<String> {
        let running = match self.shared.pods.pods().await {
            Ok(running) => running,
            Err(error) => {
                // The next sync cleans.
                tracing::error!(%error, "cannot list the pods of this machine");
                return HashSet::new();
            }
        };
        for observed in &running {
            if !self.workers.contains_key(&observed.spec.uid) {
                let spec = &observed.spec;
                tracing::info!(
                    uid = spec.uid,
                    namespace = spec.namespace,
                    name = spec.name,
                    "removing a pod that is no longer wanted"
                );
                let name = (spec.namespace.clone(), spec.name.clone());
                let wanted = Wanted { pod: Arc::new(unknown(observed)), orphan: true, resizing: Resizing::default() };
                self.begin(spec.uid.clone(), name, wanted, None, None);
            }
        }
        self.adopted_all = true;
        let by_uid: BTreeMap<&str, &Observed> = running.iter().map(|pod| (pod.spec.uid.as_str(), pod)).collect();
        match self.shared.network.attached().await {
            Ok(attached) => {
                for (uid, ips) in attached {
                    if self.workers.contains_key(&uid) || by_uid.contains_key(uid.as_str()) {
                        continue;
                    }
                    tracing::info!(uid, ?ips, "removing an interface that no pod has");
                    if let Err(error) = self.shared.network.detach(&uid).await {
                        tracing::warn!(uid, %error, "cannot remove an interface");
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "cannot list pods' interfaces"),
        }
        self.shared.volumes.drivers.tidy(|uid| self.workers.contains_key(uid));
        self.shared.volumes.drivers.devices.tidy(|uid| self.workers.contains_key(uid));
        let orphan = |uid: &String| self.workers.get(uid).is_some_and(|handle| handle.wanted.borrow().orphan);
        let fenced = running.iter().filter(|pod| pod.spec.fenced).map(|pod| &pod.spec.uid);
        fenced.filter(|uid| orphan(uid)).cloned().collect()
    }
}

/// It takes nothing of the node any more.
fn is_over(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(is_final)
}

/// A pod of which only the runtime knows.
fn unknown(observed: &Observed) -> Pod {
    let spec = &observed.spec;
    Pod {
        metadata: ObjectMeta {
            uid: Some(spec.uid.clone()),
            namespace: Some(spec.namespace.clone()),
            name: Some(spec.name.clone()),
            ..ObjectMeta::default()
        },
        spec: Some(DeclaredSpec { host_network: Some(spec.host_network), ..DeclaredSpec::default() }),
        status: None,
    }
}
