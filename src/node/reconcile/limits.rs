//! What a pod may not write more of to its node's disk than it says: measured now and then, and the pod is evicted.

use super::worker::{Wake, Wanted, Worker};
use crate::contain::blocking;
use crate::plan::{EVICTED, Ending, Message, VolumeState, mains};
use crate::volumes::{self, Usage};
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::quantity::Quantity;
use raftsman_runtime::border::{PodStatus as Observed, Pods};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// The kubelet looks this often.
const EVERY: Duration = Duration::from_secs(10);
/// Looking takes no more than this part of the time.
const SHARE: u32 = 20;
/// What has more entries than this is not measured to its end.
const MOST_ENTRIES: usize = 500_000;
/// As the kubelet ends those at once.
const GRACE: Duration = Duration::from_secs(1);
const STORAGE: &str = "ephemeral-storage";

/// What is limited.
#[derive(Debug, Clone, PartialEq, Eq)]
enum What {
    /// An emptyDir.
    Volume(String),
    /// What a container writes beside its volumes, and its logs.
    Container(String),
    /// All of it together.
    Pod,
}

impl What {
    /// For people.
    fn name(&self) -> String {
        match self {
            Self::Volume(volume) => format!("EmptyDir volume {volume:?}"),
            Self::Container(container) => format!("the local storage of container {container}"),
            Self::Pod => "the pod's local storage".to_owned(),
        }
    }

    fn exceeded(&self, limit: &str) -> String {
        match self {
            Self::Volume(volume) => format!("Usage of EmptyDir volume {volume:?} exceeds the limit {limit:?}. "),
            Self::Container(name) => format!("Container {name} exceeded its local ephemeral storage limit {limit:?}. "),
            Self::Pod => {
                format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. ")
            }
        }
    }
}

/// A limit on the disk.
#[derive(Debug, Clone)]
struct Limited {
    what: What,
    /// Where it is, but for what containers write: that is elsewhere with each run.
    dirs: Vec<PathBuf>,
    bytes: u64,
    declared: String,
}

/// What was found and has to be told of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// There is more than there may be: why the pod goes.
    Exceeds(String),
    /// Of this there is too much to be measured.
    Unmeasured(String),
}

impl Worker {
    /// Has what the pod writes measured while it runs.
    pub(super) fn tend_limits(&mut self, wanted: &Wanted, observed: Option<&Observed>) {
        if !self.uses_volumes(wanted, observed) {
            self.limits = None;
            return;
        }
        if self.limits.is_some() {
            return;
        }
        let limited = self.limited(&wanted.pod);
        if !limited.is_empty() {
            let (pods, uid, waker) = (Arc::clone(&self.shared.pods), self.uid.clone(), self.waker.clone());
            let watch = move || watch(Arc::clone(&pods), uid.clone(), limited.clone(), waker.clone());
            let watch = crate::contain::keep(crate::plan::full_name(&wanted.pod), "measuring what it writes", watch);
            self.limits = Some(AbortOnDropHandle::new(tokio::spawn(watch)));
        }
    }

    fn limited(&self, pod: &Pod) -> Vec<Limited> {
        let volumes = volumes::limits(pod).into_iter().filter_map(|(name, bytes, declared)| {
            let dirs = vec![self.places.get(&name)?.clone()];
            Some(Limited { what: What::Volume(name), dirs, bytes, declared })
        });
        let mut limited: Vec<Limited> = volumes.collect();
        for container in pod.spec.iter().flat_map(mains) {
            let limits = container.resources.as_ref().and_then(|resources| resources.limits.as_ref());
            if let Some((bytes, declared)) = limits.and_then(|limits| amount(&limits.get(STORAGE)?.0)) {
                let what = What::Container(container.name.clone());
                limited.push(Limited { what, dirs: Vec::new(), bytes, declared });
            }
        }
        let json = pod.spec.as_ref().map(serde_json::to_value).and_then(Result::ok).unwrap_or_default();
        let whole = raftsman_api::pod::limits(&json).get(STORAGE).and_then(|whole| amount(&whole.to_string()));
        if let Some((bytes, declared)) = whole {
            let dirs = volumes::on_disk(&self.shared.pods.pod_dir(&self.uid));
            limited.push(Limited { what: What::Pod, dirs, bytes, declared });
        }
        limited
    }

    /// The pod's volumes are there, and it goes on.
    pub(super) fn uses_volumes(&self, wanted: &Wanted, observed: Option<&Observed>) -> bool {
        let over = wanted.orphan || self.memory.ended.is_some() || wanted.pod.metadata.deletion_timestamp.is_some();
        !over && observed.is_some_and(|observed| !observed.released) && self.memory.volumes == VolumeState::Ready
    }

    /// Takes in what was found.
    pub(super) fn measured(&mut self, finding: Finding) {
        match finding {
            Finding::Exceeds(message) => {
                self.end(Ending { reason: EVICTED, message, grace: GRACE, disrupts: false });
            }
            Finding::Unmeasured(what) => {
                let once = (what.clone(), "VolumeNotMeasured".to_owned(), 0);
                if self.memory.announced.insert(once) {
                    let pod = Arc::clone(&self.wanted.borrow().pod);
                    self.tell_event(&pod, None, Message::not_measured(&what, MOST_ENTRIES));
                }
            }
        }
    }

    /// The node ends the pod; it never runs again.
    pub(super) fn end(&mut self, ending: Ending) {
        if self.memory.ended.is_some() {
            return;
        }
        let pod = Arc::clone(&self.wanted.borrow().pod);
        self.tell_event(&pod, None, Message::ended(ending.reason, ending.message.clone()));
        self.memory.ended = Some((ending.reason.to_owned(), ending.message.clone()));
        self.memory.ending = Some(ending);
    }
}

/// Bytes, and as they were written. None is no limit.
fn amount(text: &str) -> Option<(u64, String)> {
    let bytes = u64::try_from(text.parse::<Quantity>().ok()?.value()).ok().filter(|bytes| *bytes > 0)?;
    Some((bytes, text.to_owned()))
}

async fn watch(pods: Arc<dyn Pods>, uid: String, limited: Vec<Limited>, waker: mpsc::Sender<Wake>) {
    let writes = limited.iter().any(|limited| !matches!(limited.what, What::Volume(_)));
    loop {
        let begun = Instant::now();
        let written = if writes { pods.written(&uid).await.unwrap_or_default() } else { BTreeMap::new() };
        let limited = limited.clone();
        let findings = blocking(move || limited.iter().filter_map(|one| look(one, &written)).collect::<Vec<_>>()).await;
        let findings = findings.map_err(|panic| panic.log(&uid, "measuring what it has on the disk"));
        for finding in findings.unwrap_or_default() {
            if waker.send(Wake::Measured(finding)).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(EVERY.max(begun.elapsed().saturating_mul(SHARE))).await;
    }
}

fn look(limited: &Limited, written: &BTreeMap<String, Vec<PathBuf>>) -> Option<Finding> {
    let own = written.iter().filter(|(name, _)| match &limited.what {
        What::Volume(_) => false,
        What::Container(container) => container == *name,
        What::Pod => true,
    });
    let dirs = limited.dirs.iter().chain(own.flat_map(|(_, dirs)| dirs));
    let (mut sum, mut whole) = (0_u64, true);
    for dir in dirs.filter(|dir| dir.exists()) {
        match volumes::usage(dir, limited.bytes.saturating_sub(sum), MOST_ENTRIES) {
            Ok(Usage { bytes, whole: all, .. }) => {
                sum = sum.saturating_add(bytes);
                whole &= all;
            }
            Err(error) => tracing::warn!(dir = %dir.display(), %error, "cannot measure what a pod has there"),
        }
        if sum > limited.bytes {
            return Some(Finding::Exceeds(limited.what.exceeded(&limited.declared)));
        }
    }
    (!whole).then(|| Finding::Unmeasured(limited.what.name()))
}
