//! One pod's worker: looks, plans, acts, reports, and waits to be woken.

use super::limits::Finding;
use super::mounting::{Binding, Places};
use super::shared::Shared;
use crate::contain::{Again, caught};
use crate::plan::{
    Allocation, Ending, Fence, ImageState, Input, Memory, Message, Plan, Rejection, Resizing, full_name, plan, removed,
    status, untold_until,
};
use crate::probe::{ProbeEvent, ProbeTasks};
use crate::time::until;
use crate::tokens::PodTokens;
use crate::volumes::VolumeError;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::fencing::Mobility;
use raftsman_runtime::border::{PodStatus as Observed, ResolvedImage, RuntimeError};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

/// What a pod should be, as its worker is told.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// The pod.
    pub pod: Arc<Pod>,
    /// The masters no longer have it.
    pub orphan: bool,
    /// How it stands to what it asks for since it runs.
    pub resizing: Resizing,
}

/// What wakes a worker besides what it is told by its watch.
#[derive(Debug)]
pub enum Wake {
    /// The runtime has news.
    Runtime,
    /// A leader's word was given, in answer to these words.
    Word(String),
    /// A ConfigMap or Secret of its namespace changed.
    Content,
    /// A search or pull of a container's image has ended.
    Image {
        /// The container.
        container: String,
        /// The image.
        image: String,
        /// The result.
        result: Box<Result<Pulled, (RuntimeError, bool)>>,
    },
    /// The pod's volumes are ready, or one cannot be.
    Volumes(Result<Places, VolumeError>),
    /// Something on the disk was measured.
    Measured(Finding),
    /// The node ends the pod.
    End(Ending),
    /// A `postStart` hook has ended.
    Hooked {
        /// The container.
        container: String,
        /// The run.
        attempt: u32,
        /// Whether it went well: if not, the run must end.
        well: bool,
    },
    /// A stop has ended.
    Stopped {
        /// The container.
        container: String,
        /// The run.
        attempt: u32,
        /// What went wrong.
        error: Option<String>,
    },
}

/// An image that is here now.
#[derive(Debug)]
pub struct Pulled {
    /// The image.
    pub image: ResolvedImage,
    /// How long it took, if it was pulled.
    pub took: Option<Duration>,
}

const AFTER_ERROR: Duration = Duration::from_secs(1);
/// So many steps without a pause are plenty.
const MOST_ROUNDS: u32 = 32;

/// One pod.
pub struct Worker {
    pub(super) shared: Arc<Shared>,
    pub(super) uid: String,
    pub(super) wanted: watch::Receiver<Wanted>,
    pub(super) wakes: mpsc::Receiver<Wake>,
    pub(super) waker: mpsc::Sender<Wake>,
    pub(super) memory: Memory,
    pub(super) places: Places,
    pub(super) binding: Option<Binding>,
    /// Nothing of the pod is left on this machine, nor may be.
    pub(super) removed: Arc<AtomicBool>,
    /// It has a final phase, and nothing of it runs.
    pub(super) over: Arc<AtomicBool>,
    pub(super) probes: ProbeTasks,
    pub(super) probe_events: (mpsc::Sender<ProbeEvent>, mpsc::Receiver<ProbeEvent>),
    pub(super) limits: Option<AbortOnDropHandle<()>>,
    pub(super) tokens: Arc<PodTokens>,
    /// Has the tokens renewed while the pod runs.
    pub(super) renewals: Option<AbortOnDropHandle<()>>,
    /// Has drivers look after the pod's volumes while it runs.
    pub(super) attended: Option<AbortOnDropHandle<()>>,
    /// Something that the pod names has changed.
    pub(super) touched: Arc<Notify>,
    pub(super) content_stale: bool,
    /// What the pod's mounted files say of it.
    pub(super) shown: Shown,
    pub(super) addresses: Vec<std::net::IpAddr>,
    /// What it is doing, for the log.
    doing: Cow<'static, str>,
}

/// What files of the downward API say of their pod, and what may change of that.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Shown {
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    resources: Allocation,
}

impl Shown {
    pub(super) fn of(pod: &Pod) -> Self {
        let (labels, annotations) = (pod.metadata.labels.clone(), pod.metadata.annotations.clone());
        Self { labels, annotations, resources: Allocation::of(pod) }
    }
}

impl Worker {
    /// Of this pod; `rejected`: why the node does not take it, if it does not.
    pub fn new(
        shared: Arc<Shared>,
        uid: String,
        wanted: watch::Receiver<Wanted>,
        rejected: Option<Rejection>,
        (waker, wakes): (mpsc::Sender<Wake>, mpsc::Receiver<Wake>),
    ) -> Self {
        Self {
            tokens: Arc::new(PodTokens::new(Arc::clone(&shared.tokens))),
            renewals: None,
            attended: None,
            touched: Arc::default(),
            shared,
            uid,
            wanted,
            wakes,
            waker,
            memory: Memory { rejected, ..Memory::new(Timestamp::now()) },
            places: Places::new(),
            binding: None,
            removed: Arc::default(),
            over: Arc::default(),
            probes: ProbeTasks::default(),
            probe_events: mpsc::channel(16),
            limits: None,
            content_stale: false,
            shown: Shown::default(),
            addresses: Vec::new(),
            doing: Cow::Borrowed("looking at it"),
        }
    }

    /// Works until nothing of the pod is left. A panic ends the step in which it happened: after a while the worker looks at
    /// everything anew, as one of a new agent would.
    pub async fn run(mut self) {
        let mut again = Again::new();
        while let Err(panic) = caught(self.live()).await {
            let pod = Arc::clone(&self.wanted.borrow().pod);
            let panic = panic.log(&full_name(&pod), &self.doing);
            self.tell_event(&pod, None, Message::internal(&self.doing, &panic.to_string()));
            again.pause().await;
            self.begin_anew();
        }
    }

    /// Forgets what can be found out again.
    fn begin_anew(&mut self) {
        let Memory { first_seen, announced, rejected, ended, ending, .. } = std::mem::take(&mut self.memory);
        self.memory = Memory { first_seen, announced, rejected, ended, ending, ..Memory::default() };
        (self.probes, self.limits, self.renewals, self.attended) = Default::default();
        self.places.clear();
    }

    async fn live(&mut self) {
        let mut network = self.shared.network_ready.subscribe();
        let mut told = self.shared.told.subscribe();
        let mut adopted = false;
        let mut rounds = 0_u32;
        loop {
            self.doing = Cow::Borrowed("looking at it");
            let wanted = self.wanted.borrow_and_update().clone();
            let network_ready = *network.borrow_and_update();
            told.mark_unchanged();
            self.memory.resizing.clone_from(&wanted.resizing);
            let observed = match self.shared.pods.pod(&self.uid).await {
                Ok(observed) => Some(observed),
                Err(RuntimeError::NotFound(_)) => None,
                Err(error) => {
                    tracing::warn!(uid = self.uid, %error, "cannot look at pod");
                    tokio::time::sleep(AFTER_ERROR).await;
                    continue;
                }
            };
            if !std::mem::replace(&mut adopted, true) {
                self.adopt(&wanted.pod, observed.as_ref());
            }
            let host = wanted.pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or(false);
            self.addresses = match &observed {
                _ if host => self.shared.config.addresses().iter().copied().collect(),
                Some(observed) => observed.addresses.clone(),
                None => Vec::new(),
            };
            self.forget_images(&wanted.pod);
            self.want_volumes(&wanted.pod);
            self.tend_host_ports(&wanted, observed.as_ref());
            self.end_devices(&wanted, observed.as_ref(), network_ready).await;
            let plan = self.plan(&wanted, observed.as_ref(), network_ready);
            if !plan.actions.is_empty() {
                // A step that is said to be done and is not must not take the whole processor.
                rounds += 1;
                if rounds > MOST_ROUNDS {
                    tokio::time::sleep(AFTER_ERROR).await;
                }
                // What is shown before the work is what was before it: people see ContainerCreating.
                self.report(&wanted, observed.as_ref(), network_ready);
                for action in plan.actions {
                    self.doing = Cow::Owned(action.doing());
                    self.execute(&wanted, observed.as_ref(), action).await;
                }
                if self.memory.gone {
                    return;
                }
                self.drain();
                continue;
            }
            rounds = 0;
            self.doing = Cow::Borrowed("tending its probes and volumes");
            self.tend_probes(&wanted, observed.as_ref());
            self.tend_limits(&wanted, observed.as_ref());
            self.tend_tokens(&wanted, observed.as_ref());
            self.tend_drivers(&wanted, observed.as_ref());
            self.tend_content(&wanted, observed.as_ref()).await;
            let due = self.report(&wanted, observed.as_ref(), network_ready);
            // The phase may be a final one now.
            self.tend_host_ports(&wanted, observed.as_ref());
            self.wait(plan.wake_at.into_iter().chain(due).min(), &mut network, &mut told).await;
        }
    }

    fn plan(&self, wanted: &Wanted, observed: Option<&Observed>, network_ready: bool) -> Plan {
        plan(&self.input(wanted, observed, network_ready))
    }

    pub(super) fn input<'a>(
        &'a self,
        wanted: &'a Wanted,
        observed: Option<&'a Observed>,
        network_ready: bool,
    ) -> Input<'a> {
        Input {
            pod: &wanted.pod,
            orphan: wanted.orphan,
            observed,
            memory: &self.memory,
            network_ready,
            fence: self.fence(wanted, observed),
            host_ips: self.shared.config.addresses(),
            now: Timestamp::now(),
        }
    }

    fn fence(&self, wanted: &Wanted, observed: Option<&Observed>) -> Fence {
        let fenced = observed.map_or_else(|| self.shared.rule.fences(&wanted.pod), |pod| pod.spec.fenced);
        if !fenced {
            return Fence::default();
        }
        if observed.is_none() && self.shared.rule.mobility(&wanted.pod) == Mobility::Unknown {
            // No word is requested until its volumes show whether it needs one.
            return Fence { fenced, ..Fence::default() };
        }
        let promise = self.shared.pods.promise();
        let holds = promise.admits(promise.epoch, raftsman_runtime::boottime()).then_some(promise.epoch);
        Fence { fenced, holds, told: *self.shared.told.borrow() }
    }

    /// Gives the time at which a status that is held back is due.
    fn report(&mut self, wanted: &Wanted, observed: Option<&Observed>, network_ready: bool) -> Option<Timestamp> {
        // A pod whose remains are gone has said its last word.
        if wanted.orphan || (observed.is_none() && self.memory.announced.contains(&removed())) {
            return None;
        }
        let input = self.input(wanted, observed, network_ready);
        let due = untold_until(&input);
        if due.is_none() {
            let status = status(&input);
            self.tell_status(wanted, status);
        }
        due
    }

    /// Takes in what has come meanwhile, without waiting.
    fn drain(&mut self) {
        while let Ok(wake) = self.wakes.try_recv() {
            self.woken(wake);
        }
        while let Ok(event) = self.probe_events.1.try_recv() {
            self.probed(event);
        }
    }

    async fn wait(
        &mut self,
        wake_at: Option<Timestamp>,
        network: &mut watch::Receiver<bool>,
        told: &mut watch::Receiver<u32>,
    ) {
        let pause = wake_at.map(|at| until(at, Timestamp::now()));
        let timer = async {
            match pause {
                Some(pause) => tokio::time::sleep(pause).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = timer => {}
            Ok(()) = network.changed() => {}
            Ok(()) = told.changed() => {}
            Ok(()) = self.wanted.changed() => {}
            Some(wake) = self.wakes.recv() => self.woken(wake),
            Some(event) = self.probe_events.1.recv() => self.probed(event),
        }
        self.drain();
    }

    fn woken(&mut self, wake: Wake) {
        match wake {
            Wake::Runtime => {}
            Wake::Word(promise) => self.word_given(&promise),
            Wake::Content => self.content_changed(),
            Wake::Volumes(done) => self.volumes_ready(done),
            Wake::Measured(finding) => self.measured(finding),
            Wake::End(ending) => self.end(ending),
            Wake::Image { container, image, result } => self.image_found(container, &image, *result),
            Wake::Hooked { container, attempt, well } => {
                let memory = self.memory.container_mut(&container);
                if well {
                    memory.hook = memory.hook.filter(|run| *run != attempt);
                } else {
                    memory.condemned = Some((attempt, "FailedPostStartHook".to_owned(), None));
                }
            }
            Wake::Stopped { container, attempt, error } => {
                let memory = self.memory.container_mut(&container);
                memory.stop = memory.stop.take().filter(|stop| stop.attempt != attempt);
                if let Some(error) = error {
                    tracing::warn!(uid = self.uid, container, error, "cannot stop container");
                }
            }
        }
    }

    /// What waits for configuration need not wait any longer.
    fn content_changed(&mut self) {
        self.content_stale = true;
        self.touched.notify_one();
        let now = Timestamp::now();
        for container in self.memory.containers.values_mut() {
            if let Some(unmade) = &mut container.unmade {
                unmade.at = now;
            }
        }
        for image in self.memory.images.values_mut() {
            // The secret for it may have come.
            if let ImageState::Failed(retry) = image {
                retry.at = now;
            }
        }
        if let crate::plan::VolumeState::Failed(retry) = &mut self.memory.volumes {
            retry.at = now;
        }
        // A driver may have come back that has to take its volumes.
        for retry in [&mut self.memory.release, &mut self.memory.removal].into_iter().flatten() {
            retry.at = now;
        }
    }

    /// Whether an image is being looked for.
    pub(super) fn working(&self, container: &str) -> bool {
        matches!(self.memory.images.get(container), Some(ImageState::Working))
    }
}
