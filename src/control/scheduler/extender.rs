//! Requests to and responses from scheduler extenders. A plan that needs an extender contains a request; the executor
//! stores the response here, and the next plan reads it.
//!
//! Mirrors Kubernetes' `pkg/scheduler/extender.go`.

use parking_lot::Mutex;
use raftsman_state::Key;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

/// A request about one pod, as carried by an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtenderRequest {
    /// Precondition: the pod must still have this UID.
    pub uid: Arc<str>,
    /// Indexes into the configured extenders.
    pub extenders: Vec<usize>,
    pub ask: ExtenderCall,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtenderCall {
    /// Filter and prioritize these nodes.
    Nodes(Vec<Arc<str>>),
    /// Review these preemption candidates.
    Victims(Vec<NodeVictims>),
    /// Bind the pod to this node.
    Bind(Arc<str>),
}

/// A preemption candidate: a node and the pods to evict from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeVictims {
    pub node: Arc<str>,
    pub victims: Vec<Victim>,
    /// Number of PodDisruptionBudget violations.
    pub violations: usize,
}

/// A pod to be preempted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Victim {
    pub namespace: Arc<str>,
    pub name: Arc<str>,
    pub uid: Arc<str>,
}

/// The result of the filter and prioritize calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeResults {
    /// Scores of the feasible nodes, weighted and scaled like the plugins' scores.
    pub scores: HashMap<Arc<str>, i64>,
    /// Why each other node was rejected, and whether preemption might resolve it.
    pub rejected: HashMap<Arc<str>, (String, bool)>,
}

impl NodeResults {
    /// Whether the request included this node.
    pub fn covers(&self, node: &str) -> bool {
        self.scores.contains_key(node) || self.rejected.contains_key(node)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExtenderResponse {
    Nodes(NodeResults),
    /// The accepted preemption candidates: victim UIDs by node.
    Victims(HashMap<Arc<str>, Vec<Arc<str>>>),
    /// A required extender failed, with this error.
    Failed(String),
}

/// Responses that no plan has read yet.
#[derive(Debug, Default)]
pub struct ExtenderResults(Mutex<HashMap<Key, (Arc<str>, ExtenderResponse)>>);

/// Bounds the map: a response is never read if its pod is deleted meanwhile.
const MAX_RESPONSES: usize = 100_000;

impl ExtenderResults {
    pub fn put(&self, pod: &Key, uid: Arc<str>, response: ExtenderResponse) {
        let mut all = self.0.lock();
        if all.len() >= MAX_RESPONSES {
            all.clear();
        }
        all.insert(pod.clone(), (uid, response));
    }

    /// Removes and returns the pod's response, if it is for the same UID.
    pub fn take(&self, pod: &Key, uid: &str) -> Option<ExtenderResponse> {
        let (stored_uid, response) = self.0.lock().remove(pod)?;
        (*stored_uid == *uid).then_some(response)
    }
}

/// How extenders take part in scheduling one pod.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExtenderInput<'a> {
    /// An extender filters or prioritizes nodes.
    pub checks_nodes: bool,
    /// An extender reviews preemption victims.
    pub checks_victims: bool,
    pub response: Option<&'a ExtenderResponse>,
}
