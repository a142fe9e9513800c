//! Releases a ResourceClaim when its pods finish: removes their reservations, the allocation and the finalizer, and
//! deletes a generated claim.
//!
//! Each plan takes one step, conditional on the claim's revision, because the scheduler writes the same fields.

use super::{is_done, referencing_pods};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference};
use raftsman_api::devices::{self, FINALIZER, POD_CLAIM_INDEX};
use raftsman_reconciler::objects::{self, PODS};
use raftsman_reconciler::{Action, Plan};
use raftsman_state::Key;
use raftsman_state::{Object, View};
use serde_json::{Value, json};

pub(super) fn plan(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let step = objects::get::<ResourceClaim>(view, key).and_then(|(object, claim)| next_action(view, &object, &claim));
    plan.chain(step.into_iter().collect());
    plan
}

fn next_action(view: &View, object: &Object, claim: &ResourceClaim) -> Option<Action> {
    let is_live = |pod: &Object| objects::decode::<Pod>(pod).is_none_or(|pod| !is_done(&pod));
    let pod = |name: &str, uid: &str| {
        view.get(&Key::new(&PODS, object.key.namespace(), name)).filter(|pod| *pod.meta.uid == *uid)
    };
    let is_retained = |consumer: &&ResourceClaimConsumerReference| {
        // Consumers other than pods are removed by their own controllers.
        let is_pod = consumer.resource == "pods" && consumer.api_group.as_deref().unwrap_or("").is_empty();
        !is_pod || pod(&consumer.name, &consumer.uid).is_some_and(|pod| is_live(pod))
    };

    let consumers = devices::consumers(claim);
    let remaining: Vec<_> = consumers.iter().filter(is_retained).collect();
    if !remaining.is_empty() {
        return (remaining.len() < consumers.len())
            .then(|| Action::patch_status(object, json!({ "status": { "reservedFor": remaining } })));
    }

    // Without the finalizer, another component allocated the devices and is responsible for freeing them.
    let protected = devices::is_protected(claim);
    if protected && devices::is_allocated(claim) {
        return Some(Action::patch_status(object, json!({ "status": { "reservedFor": null, "allocation": null } })));
    }
    if !consumers.is_empty() {
        return Some(Action::patch_status(object, json!({ "status": { "reservedFor": null } })));
    }

    // The scheduler adds the finalizer before it allocates, so keep it while a pod is pending.
    if protected
        && (object.meta.deleting || !referencing_pods(view, POD_CLAIM_INDEX, &object.key).any(|pod| is_live(pod)))
    {
        let others: Vec<_> = claim.metadata.finalizers.iter().flatten().filter(|name| *name != FINALIZER).collect();
        let others = if others.is_empty() { Value::Null } else { json!(others) };
        return Some(Action::patch(object, json!({ "metadata": { "finalizers": others } })));
    }

    // The claim of a deleted pod is left to the garbage collector.
    let owner =
        objects::controller(&claim.metadata).filter(|owner| owner.api_version == "v1" && owner.kind == "Pod")?;
    (!object.meta.deleting && !is_live(pod(&owner.name, &owner.uid)?)).then(|| Action::delete_if_unchanged(object))
}
