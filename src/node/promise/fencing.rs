//! Which pods this node fences, and what its Node says of that. With the number of masters the rule changes while pods run.
//!
//! The leader takes an identity here that it does not know to have begun for one that waits for its word, if the Node says
//! that it fences. So neither does the Node begin to say so while there is one, which may run unfenced; nor does the agent
//! stop fencing, because a word for it may be on its way.

use crate::world::World;
use k8s_openapi::api::core::v1::{Node, Pod};
use parking_lot::RwLock;
use raftsman_api::config::{HostConfig, Timing};
use raftsman_api::fencing::{
    ANNOTATION, FREEZE, FencingRule, Mobility, WITNESSES_ANNOTATION, WITNESSES_IN_USE_ANNOTATION, is_admitted,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;

/// The rule of this node, as it follows from the masters that there are.
pub struct Fencing {
    timing: Timing,
    node: String,
    /// Masters of the configuration: they count until one has said how many there are.
    configured: usize,
    masters: watch::Receiver<usize>,
    world: Arc<RwLock<World>>,
    /// Identities were fenced, and still are.
    lasts: AtomicBool,
    /// The id of the witness set in use, once a restarted agent would use it too.
    witnesses_in_use: AtomicU64,
}

impl Fencing {
    /// `masters`: how many vote, 0 for nobody knows. One that only learns cannot take over when the only other is away.
    pub fn new(config: &HostConfig, masters: watch::Receiver<usize>, world: Arc<RwLock<World>>) -> Self {
        let (node, configured) = (config.name.clone(), config.masters.len());
        Self {
            timing: config.timing,
            node,
            configured,
            masters,
            world,
            lasts: AtomicBool::new(false),
            witnesses_in_use: AtomicU64::new(0),
        }
    }

    /// Told when there are more masters, or fewer.
    pub fn masters(&self) -> watch::Receiver<usize> {
        self.masters.clone()
    }

    fn wanted(&self) -> FencingRule {
        let known = Some(*self.masters.borrow()).filter(|known| *known > 0);
        FencingRule::of(&self.timing, known.unwrap_or(self.configured))
    }

    /// The masters have it from this Node that identities are fenced here.
    fn is_declared(&self, world: &World) -> bool {
        let annotations = world.node(&self.node).and_then(|node| node.metadata.annotations.as_ref());
        annotations.and_then(|all| all.get(ANNOTATION)).is_some_and(|word| word == FREEZE)
    }

    /// Whether this pod is fenced if it is made now.
    pub fn fences(&self, pod: &Pod) -> bool {
        let rule = self.wanted();
        let begins = rule.freeze || self.is_declared(&self.world.read());
        let freeze = self.lasts.fetch_or(begins, Ordering::SeqCst) || begins;
        FencingRule { freeze, ..rule }.fences(pod) && self.mobility(pod) != Mobility::Pinned
    }

    /// Whether the pod can move. An older leader may give any pod away, so all count as movable until the Node has witnesses,
    /// which no such leader can follow.
    pub fn mobility(&self, pod: &Pod) -> Mobility {
        let world = self.world.read();
        let annotations = world.node(&self.node).and_then(|node| node.metadata.annotations.as_ref());
        if !annotations.is_some_and(|all| all.contains_key(WITNESSES_ANNOTATION)) {
            return Mobility::Movable;
        }
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        Mobility::of_pod(pod, |claim| {
            let volume = world.claim(namespace, claim)?.spec.as_ref()?.volume_name.as_deref()?;
            world.volume(volume).map(|volume| Mobility::of_volume(volume))
        })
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

    /// What the Node is to say now. False: there will be more to say soon, though nothing else changes.
    pub fn declare(&self) -> (FencingRule, bool) {
        let rule = self.wanted();
        let world = self.world.read();
        let declared = self.is_declared(&world);
        let all = FencingRule { freeze: true, ..rule };
        let begun = world.pods().all(|(_, pod)| !all.fences(pod) || has_begun(pod));
        if rule.freeze || declared {
            self.lasts.store(true, Ordering::SeqCst);
        } else if begun {
            self.lasts.store(false, Ordering::SeqCst);
        }
        let freeze = rule.freeze && (declared || begun);
        (FencingRule { freeze, ..rule }, freeze == self.lasts.load(Ordering::SeqCst))
    }
}

/// As far as the masters know.
pub fn has_begun(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    let ended = status.and_then(|status| status.phase.as_deref()).is_some_and(|phase| phase != "Pending");
    ended || is_admitted(pod) || status.is_some_and(|status| status.start_time.is_some())
}
