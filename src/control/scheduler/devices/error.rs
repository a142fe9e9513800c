//! Why a pod's ResourceClaims cannot be allocated. The texts appear in the pod's `PodScheduled` condition and Events.

use super::search::MAX_DEVICES_PER_POD;
use crate::plugins::Reason;
use raftsman_api::devices::MAX_DEVICES_PER_CLAIM;
use raftsman_cel::EvalError;
use std::sync::Arc;

/// Why the claims cannot be allocated on any node.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("pod {pod:?}: ResourceClaim not created yet")]
    NotCreated { pod: String },
    #[error("could not find ResourceClaim \"{namespace}/{name}\"")]
    NotFound { namespace: String, name: String },
    #[error("resourceclaim {name:?} is being deleted")]
    Deleting { name: String },
    #[error("ResourceClaim {namespace}/{name} was not created for Pod {pod} (Pod is not owner)")]
    NotOwned { namespace: String, name: String, pod: String },
    #[error("resourceclaim in use")]
    TooManyConsumers,
    #[error("{claim}: number of requested devices {requested} exceeds the claim limit of {MAX_DEVICES_PER_CLAIM}")]
    ClaimTooLarge { claim: String, requested: usize },
    #[error("the pod's claims ask for more than {MAX_DEVICES_PER_POD} devices together")]
    PodTooLarge,
    #[error("request {request}: device class {class} does not exist")]
    UnknownClass { request: String, class: String },
    #[error("{selector}: CEL compile error: {diagnostic}")]
    InvalidSelector { selector: String, diagnostic: String },
}

/// Why the devices on one node that match a request cannot be determined.
#[derive(Debug, thiserror::Error)]
pub enum MatchError {
    #[error("{claim}, request {request}: asks for all devices, but resource pool {pool} is currently {problem}")]
    UnusablePool { claim: String, request: String, pool: String, problem: &'static str },
    /// Shared with the cache of selector results.
    #[error(transparent)]
    Selector(#[from] Arc<SelectorError>),
}

/// Why a selector has no result for a device.
#[derive(Debug, thiserror::Error)]
pub enum SelectorError {
    #[error("{selector}: CEL runtime error: {source}")]
    Evaluation { selector: String, source: EvalError },
    #[error("{selector}: CEL runtime error: CEL result could not be converted to bool")]
    NotBool { selector: String },
}

/// Why the claims cannot be allocated on the node that was chosen for the pod.
#[derive(Debug, thiserror::Error)]
pub enum ReserveError {
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error("node {node} no longer exists")]
    NodeGone { node: String },
    /// The node no longer passes the plugin's filter.
    #[error("{0}")]
    NodeRejected(Reason),
}
