//! What is written to a pod's claims once it is decided where the pod goes, or that it goes nowhere.

use super::allocator::Allocator;
use super::claims::{Claim, Claims};
use super::result;
use crate::{Demand, Index};
use k8s_openapi::api::resource::v1::AllocationResult;
use raftsman_api::devices::{self, FINALIZER};
use raftsman_controllers::Action;
use serde_json::json;

/// The next writes for a pod that is to go to a node.
pub enum Step {
    /// Claims get their finalizer first, so that none has devices which nobody would take back. The pod is decided again then.
    Protect(Vec<Action>),
    /// Claims get their devices and the pod as a user; after these it may be bound.
    Reserve(Vec<Action>),
}

/// Decides on them; the devices count as taken from now on.
///
/// # Errors
/// Why the pod cannot go there.
pub fn reserve(index: &mut Index, pod: &Demand, node: &str) -> Result<Step, String> {
    let mut written = allocations(index, pod, node)?;
    let lacks_finalizer =
        |(claim, new): &(Claim, Option<AllocationResult>)| new.is_some() && !devices::is_protected(&claim.typed);
    let protects = written.iter().any(lacks_finalizer);
    written.retain(|one| !protects || lacks_finalizer(one));
    for (claim, allocation) in &written {
        let results = allocation.as_ref().and_then(|allocation| allocation.devices.as_ref()?.results.as_deref());
        index.devices.promise(&claim.object, devices::exclusive(results.unwrap_or_default()), protects);
    }
    if protects {
        return Ok(Step::Protect(written.iter().map(|(claim, _)| protect(claim)).collect()));
    }
    let reserve = |(claim, allocation): &(Claim, Option<AllocationResult>)| {
        let mut status = json!({ "reservedFor": devices::users_and(&claim.typed, pod.key.name(), &pod.meta.uid) });
        if let Some(allocation) = allocation {
            status["allocation"] = json!(allocation);
        }
        Action::patch_status(&claim.object, json!({ "status": status }))
    };
    Ok(Step::Reserve(written.iter().map(reserve).collect()))
}

/// The claims that the pod is no user of yet, each with its new allocation if it needs one.
fn allocations(index: &Index, pod: &Demand, node: &str) -> Result<Vec<(Claim, Option<AllocationResult>)>, String> {
    let allocator = Allocator::new(pod, index)?;
    let picks = allocator.allocate(index.nodes.find(node).ok_or_else(|| format!("node {node} is gone"))?)?;
    let open = allocator.claims.open.iter().enumerate().map(|(at, claim)| {
        let own = picks.iter().filter(|pick| allocator.requests[pick.request].claim == at);
        let given: Vec<_> =
            own.map(|pick| (&allocator.requests[pick.request].alternatives[pick.alternative], pick.offer)).collect();
        (claim.clone(), Some(result::allocation(claim, &given, node)))
    });
    let shared =
        allocator.claims.allocated.iter().filter(|claim| !devices::is_reserved_for(&claim.typed, &pod.meta.uid));
    Ok(open.chain(shared.map(|claim| (claim.clone(), None))).collect())
}

fn protect(claim: &Claim) -> Action {
    let finalizers: Vec<&str> =
        claim.typed.metadata.finalizers.iter().flatten().map(String::as_str).chain([FINALIZER]).collect();
    Action::patch(&claim.object, json!({ "metadata": { "finalizers": finalizers } }))
}

/// A pod fits nowhere. If it alone has a claim that ties it to some nodes, left by a binding that failed, the claim gives its
/// devices back: others may be found elsewhere.
pub fn give_up(index: &mut Index, pod: &Demand) -> Option<Action> {
    let claim = Claims::of(&index.view, pod).ok()?.allocated.into_iter().find(|claim| {
        devices::is_protected(&claim.typed)
            && devices::users(&claim.typed).iter().all(|user| *user.uid == *pod.meta.uid)
            && index.nodes.iter().any(|node| !claim.reaches(node))
    })?;
    index.devices.promise(&claim.object, std::iter::empty(), false);
    Some(Action::patch_status(&claim.object, json!({ "status": { "reservedFor": null, "allocation": null } })))
}
