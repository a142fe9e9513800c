//! What a claim gives back when its pods have ended: their places, its devices, its finalizer, and itself if it was made for one.
//!
//! One step a plan, each refused unless the claim is as it was seen: the scheduler writes the same fields.

use super::{is_done, naming};
use crate::objects::{self, PODS};
use crate::{Action, Key, Plan};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference};
use raftsman_api::devices::{self, FINALIZER, POD_CLAIM};
use raftsman_state::{Object, View};
use serde_json::{Value, json};

pub(super) fn plan(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let step = objects::get::<ResourceClaim>(view, key).and_then(|(object, claim)| next(view, &object, &claim));
    plan.chain(step.into_iter().collect());
    plan
}

fn next(view: &View, object: &Object, claim: &ResourceClaim) -> Option<Action> {
    let lives = |pod: &Object| objects::decode::<Pod>(pod).is_none_or(|pod| !is_done(&pod));
    let pod = |name: &str, uid: &str| {
        view.get(&Key::new(&PODS, object.key.namespace(), name)).filter(|pod| *pod.meta.uid == *uid)
    };
    let stays = |user: &&ResourceClaimConsumerReference| {
        // Users of other kinds are somebody else's to remove.
        let is_pod = user.resource == "pods" && user.api_group.as_deref().unwrap_or("").is_empty();
        !is_pod || pod(&user.name, &user.uid).is_some_and(|pod| lives(pod))
    };
    let users = devices::users(claim);
    let left: Vec<_> = users.iter().filter(stays).collect();
    if !left.is_empty() {
        return (left.len() < users.len())
            .then(|| Action::patch_status(object, json!({ "status": { "reservedFor": left } })));
    }
    // Without the finalizer, the devices were given by somebody who also takes them back.
    let protected = devices::is_protected(claim);
    if protected && devices::is_allocated(claim) {
        return Some(Action::patch_status(object, json!({ "status": { "reservedFor": null, "allocation": null } })));
    }
    if !users.is_empty() {
        return Some(Action::patch_status(object, json!({ "status": { "reservedFor": null } })));
    }
    // The scheduler sets the finalizer first and allocates then: it stays while a pod waits.
    if protected && (object.meta.deleting || !naming(view, POD_CLAIM, &object.key).any(|pod| lives(pod))) {
        let others: Vec<_> = claim.metadata.finalizers.iter().flatten().filter(|name| *name != FINALIZER).collect();
        let others = if others.is_empty() { Value::Null } else { json!(others) };
        return Some(Action::patch(object, json!({ "metadata": { "finalizers": others } })));
    }
    // That of a pod which is gone goes as garbage.
    let owner =
        objects::controller(&claim.metadata).filter(|owner| owner.api_version == "v1" && owner.kind == "Pod")?;
    (!object.meta.deleting && !lives(pod(&owner.name, &owner.uid)?)).then(|| Action::delete_seen(object))
}
