//! Writes to a pod's ResourceClaims after a scheduling decision: finalizer, allocation, reservation and deallocation.

use super::allocator::Allocator;
use super::claims::{Claim, Claims};
use super::error::ReserveError;
use super::inventory::WriteKind;
use super::result;
use crate::{Index, PodInfo};
use k8s_openapi::api::resource::v1::AllocationResult;
use raftsman_api::devices::{self, FINALIZER};
use raftsman_reconciler::Action;
use serde_json::json;

/// The next writes for a pod that has been assigned a node.
pub enum ClaimWrites {
    /// Finalizers are added first, so that every allocation is eventually released. The pod is then scheduled again.
    AddFinalizers(Vec<Action>),
    /// Allocates the claims and reserves them for the pod, which can then be bound.
    Reserve(Vec<Action>),
}

/// Computes the writes. The devices count as allocated from now on.
pub fn reserve(index: &mut Index, pod: &PodInfo, node: &str) -> Result<ClaimWrites, ReserveError> {
    let mut written = allocations(index, pod, node)?;

    let lacks_finalizer =
        |(claim, new): &(Claim, Option<AllocationResult>)| new.is_some() && !devices::is_protected(&claim.typed);
    let needs_finalizers = written.iter().any(lacks_finalizer);
    written.retain(|entry| !needs_finalizers || lacks_finalizer(entry));

    let write = if needs_finalizers { WriteKind::Finalizer } else { WriteKind::Status };
    for (claim, allocation) in &written {
        let results = allocation.as_ref().and_then(|allocation| allocation.devices.as_ref()?.results.as_deref());
        index.devices.assume(&claim.object, devices::exclusive_ids(results.unwrap_or_default()), write);
    }

    if needs_finalizers {
        return Ok(ClaimWrites::AddFinalizers(written.iter().map(|(claim, _)| add_finalizer(claim)).collect()));
    }

    let reserve = |(claim, allocation): &(Claim, Option<AllocationResult>)| {
        let mut status =
            json!({ "reservedFor": devices::consumers_with_pod(&claim.typed, pod.key.name(), &pod.meta.uid) });
        if let Some(allocation) = allocation {
            status["allocation"] = json!(allocation);
        }
        Action::patch_status(&claim.object, json!({ "status": status }))
    };
    Ok(ClaimWrites::Reserve(written.iter().map(reserve).collect()))
}

/// The claims not yet reserved for the pod, each with its new allocation if it needs one.
fn allocations(
    index: &Index,
    pod: &PodInfo,
    node: &str,
) -> Result<Vec<(Claim, Option<AllocationResult>)>, ReserveError> {
    let allocator = Allocator::new(pod, index)?;
    let attributes = index.nodes.find(node).ok_or_else(|| ReserveError::NodeGone { node: node.to_owned() })?;
    let picks = allocator.allocate(attributes).map_err(ReserveError::NodeRejected)?;

    let unallocated = allocator.claims.unallocated.iter().enumerate().map(|(position, claim)| {
        let own = picks.iter().filter(|pick| allocator.requests[pick.request].claim == position);
        let assignments: Vec<_> =
            own.map(|pick| (&allocator.requests[pick.request].alternatives[pick.alternative], pick.device)).collect();
        (claim.clone(), Some(result::allocation(claim, &assignments, node)))
    });
    let shared =
        allocator.claims.allocated.iter().filter(|claim| !devices::is_reserved_for(&claim.typed, &pod.meta.uid));
    Ok(unallocated.chain(shared.map(|claim| (claim.clone(), None))).collect())
}

fn add_finalizer(claim: &Claim) -> Action {
    let finalizers: Vec<&str> =
        claim.typed.metadata.finalizers.iter().flatten().map(String::as_str).chain([FINALIZER]).collect();
    Action::patch(&claim.object, json!({ "metadata": { "finalizers": finalizers } }))
}

/// For an unschedulable pod, deallocates a claim that no other pod uses and that ties it to some nodes, as a failed
/// binding leaves behind. Other devices may then be found elsewhere.
pub fn deallocate_stale(index: &mut Index, pod: &PodInfo) -> Option<Action> {
    let claim = Claims::for_pod(&index.view, pod).ok()?.allocated.into_iter().find(|claim| {
        devices::is_protected(&claim.typed)
            && devices::consumers(&claim.typed).iter().all(|consumer| *consumer.uid == *pod.meta.uid)
            && index.nodes.iter().any(|node| !claim.is_available_on(node))
    })?;
    index.devices.assume(&claim.object, std::iter::empty(), WriteKind::Status);
    Some(Action::patch_status(&claim.object, json!({ "status": { "reservedFor": null, "allocation": null } })))
}
