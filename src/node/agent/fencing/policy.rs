//! Decides which pods this node fences and what its Node declares. The policy changes with the number of masters while
//! pods run.
//!
//! If the Node declares fencing, the leader assumes that a fenceable pod which is not known to have started is waiting
//! for its grant. While such a pod exists, the Node therefore must not begin to declare fencing, because the pod may be
//! running unfenced; and the agent must not stop fencing, because a grant for the pod may be in flight.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use parking_lot::RwLock;
use raftsman_api::fencing::{
    ANNOTATION, FREEZE, FencingPolicy, LeaseSource, RULES_ANNOTATION, Rules, WITNESSES_IN_USE_ANNOTATION, WaitReason,
    fences_while_running, has_grant, is_tied_to_node, storage_wait,
};
use raftsman_config::{HostConfig, Timing};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::has_started;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;

/// This node's fencing policy, derived from the current number of masters.
pub struct NodeFencing {
    timing: Timing,
    node: String,
    /// Number of masters in the configuration, used until a master reports the actual count.
    configured_masters: usize,
    masters: watch::Receiver<usize>,
    cache: Arc<RwLock<ObjectCache>>,
    /// Fencing was activated and is still in effect.
    active: AtomicBool,
    /// The id of the witness set in use, once a restarted agent would use it too.
    witnesses_in_use: AtomicU64,
}

impl NodeFencing {
    /// `masters`: the number of voters, or 0 if unknown. Learners do not count, because they cannot take over when the
    /// only voter is down.
    pub fn new(config: &HostConfig, masters: watch::Receiver<usize>, cache: Arc<RwLock<ObjectCache>>) -> Self {
        let node = config.name.clone();
        let configured_masters = config.masters.len();
        Self {
            timing: config.timing,
            node,
            configured_masters,
            masters,
            cache,
            active: AtomicBool::new(false),
            witnesses_in_use: AtomicU64::new(0),
        }
    }

    /// Notifies when the number of masters changes.
    pub fn masters(&self) -> watch::Receiver<usize> {
        self.masters.clone()
    }

    fn desired_policy(&self) -> FencingPolicy {
        let voters = Some(*self.masters.borrow()).filter(|voters| *voters > 0);
        FencingPolicy::from_timing(&self.timing, voters.unwrap_or(self.configured_masters))
    }

    /// Whether the stored Node declares that this node fences pods.
    fn is_declared(&self, cache: &ObjectCache) -> bool {
        let annotations = cache.node(&self.node).and_then(|node| node.metadata.annotations.as_ref());
        annotations.and_then(|all| all.get(ANNOTATION)).is_some_and(|value| value == FREEZE)
    }

    /// Whether this pod would be fenced if it were created now.
    pub fn fences(&self, pod: &Pod) -> bool {
        let policy = self.desired_policy();
        let activates = policy.freeze || self.is_declared(&self.cache.read());
        let freeze = self.active.fetch_or(activates, Ordering::SeqCst) || activates;
        let may_move = self.storage_wait(pod).is_none_or(|reason| reason == WaitReason::UnboundClaim);

        FencingPolicy { freeze, ..policy }.fences(pod) && may_move && !self.runs_on_volume_lease(pod)
    }

    /// Whether its replicated volumes take the place of the node's lease.
    fn runs_on_volume_lease(&self, pod: &Pod) -> bool {
        let cache = self.cache.read();
        LeaseSource::of(pod, |claim| bound_volume(&cache, pod, claim)) == LeaseSource::Volumes
    }

    /// Whether this pod is fenced from now on if it started unfenced.
    pub fn fences_while_running(&self, pod: &Pod) -> bool {
        if !self.fences(pod) {
            return false;
        }

        let cache = self.cache.read();
        fences_while_running(pod, self.rules(&cache), |claim| bound_volume(&cache, pod, claim))
    }

    /// Whether a claim of the pod has yet to show if the pod can move.
    pub fn has_unbound_claim(&self, pod: &Pod) -> bool {
        self.storage_wait(pod) == Some(WaitReason::UnboundClaim)
    }

    /// Whether a replacement of the pod can run only on this node.
    pub fn is_tied_to_node(&self, pod: &Pod) -> bool {
        let cache = self.cache.read();
        is_tied_to_node(pod, |claim| bound_volume(&cache, pod, claim))
    }

    fn storage_wait(&self, pod: &Pod) -> Option<WaitReason> {
        let cache = self.cache.read();
        // A grant promises a fence for the pod's lifetime, so also in a sandbox that starts after the level has risen.
        let rules = if has_grant(pod) { Rules::Level4 } else { self.rules(&cache) };

        storage_wait(pod, rules, |claim| bound_volume(&cache, pod, claim))
    }

    /// Until a master says otherwise, the leader may be of 0.2.0, and release more pods.
    fn rules(&self, cache: &ObjectCache) -> Rules {
        let annotations = cache.node(&self.node).and_then(|node| node.metadata.annotations.as_ref());
        if annotations.is_some_and(|all| all.contains_key(RULES_ANNOTATION)) { Rules::Current } else { Rules::Level4 }
    }

    /// Sets the id that [`Self::report_witnesses`] reports. True if it has changed.
    pub fn set_witnesses_in_use(&self, id: u64) -> bool {
        self.witnesses_in_use.swap(id, Ordering::SeqCst) != id
    }

    /// Adds the witness set in use to the node's report.
    pub fn report_witnesses(&self, node: &mut Node) {
        let id = self.witnesses_in_use.load(Ordering::SeqCst).to_string();
        node.metadata.annotations.get_or_insert_default().insert(WITNESSES_IN_USE_ANNOTATION.to_owned(), id);
    }

    /// The policy that the Node should declare now, and whether it is settled. If not, it will change soon without any
    /// other event.
    pub fn declare(&self) -> (FencingPolicy, bool) {
        let policy = self.desired_policy();
        let cache = self.cache.read();
        let declared = self.is_declared(&cache);
        let all = FencingPolicy { freeze: true, ..policy };
        let all_started = cache.pods().all(|(_, pod)| !all.fences(pod) || has_started(pod));

        if policy.freeze || declared {
            self.active.store(true, Ordering::SeqCst);
        } else if all_started {
            self.active.store(false, Ordering::SeqCst);
        }

        let freeze = policy.freeze && (declared || all_started);
        (FencingPolicy { freeze, ..policy }, freeze == self.active.load(Ordering::SeqCst))
    }
}

fn bound_volume(cache: &ObjectCache, pod: &Pod, claim: &str) -> Option<Arc<PersistentVolume>> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let volume = cache.claim(namespace, claim)?.spec.as_ref()?.volume_name.as_deref()?;

    cache.volume(volume).cloned()
}
