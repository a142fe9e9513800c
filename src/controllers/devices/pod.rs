//! What a pod needs: a claim for each of its templates, and a place among the users of those that have their devices.

use super::owned;
use crate::objects::{self, DEVICE_CLAIMS, DEVICE_TEMPLATES};
use crate::{Action, Key, Now, Plan, pods};
use k8s_openapi::api::core::v1::{Pod, PodResourceClaimStatus};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_api::devices::{self, POD_CLAIM_NAME, Source, USERS_MOST};
use raftsman_state::{Object, View};
use serde_json::json;

pub(super) fn plan(view: &View, key: &Key, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let Some((object, pod)) = objects::get::<Pod>(view, key) else { return plan };
    if object.meta.deleting || pods::is_terminal(&pod) {
        return plan;
    }
    let held = pod.status.as_ref().and_then(|status| status.resource_claim_statuses.clone()).unwrap_or_default();
    let (mut statuses, mut chain) = (held.clone(), Vec::new());
    for (salt, (entry, source)) in (0..).zip(devices::of_pod(&pod)) {
        let claim = source.claim().and_then(|name| view.get(&Key::new(&DEVICE_CLAIMS, key.namespace(), name)));
        let is_own =
            |claim: &Object| claim.meta.owners.iter().any(|owner| owner.controller && owner.uid == object.meta.uid);
        if let Some(claim) = claim.filter(|claim| matches!(source, Source::Named(_)) || is_own(claim)) {
            plan.chain(reserve(&object, &pod, claim).into_iter().collect());
            continue;
        }
        let mut entries = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
        let template = entries.find(|one| one.name == entry).and_then(|one| one.resource_claim_template_name.as_ref());
        let Some(template) = template else { continue };
        let failed = |why: &str| {
            let told = format!("PodResourceClaim {entry}: {why}");
            objects::event(&object, ("v1", "Pod"), false, "FailedResourceClaimCreation", told)
        };
        let name = match made_before(view, &object, entry) {
            Some(name) => name,
            None => match make(view, &object, (entry, template), |prefix| now.name(prefix, salt)) {
                Ok(create) => {
                    if let Some(failure) = now.failure.as_ref().filter(|failure| failure.verb == "create") {
                        plan.push(failed(&format!("create ResourceClaim: {}", failure.message)));
                    }
                    let name = create.key().name().to_owned();
                    chain.push(create);
                    name
                }
                Err(why) => {
                    plan.push(failed(&why));
                    continue;
                }
            },
        };
        statuses.retain(|status| status.name != entry);
        statuses.push(PodResourceClaimStatus { name: entry.to_owned(), resource_claim_name: Some(name) });
    }
    if statuses != held {
        chain.push(Action::merge_status(&object, json!({ "status": { "resourceClaimStatuses": statuses } })));
    }
    plan.chain(chain);
    plan
}

/// The claim that an earlier plan made, which did not come to write it into the pod's status.
fn made_before(view: &View, pod: &Object, entry: &str) -> Option<String> {
    let is_for = |claim: &ResourceClaim| {
        let called = claim.metadata.annotations.as_ref().and_then(|all| all.get(POD_CLAIM_NAME));
        called.is_some_and(|called| called == entry)
            && objects::controller(&claim.metadata).is_some_and(|owner| *owner.uid == *pod.meta.uid)
    };
    let found =
        owned(view, pod).find(|claim| objects::decode::<ResourceClaim>(claim).is_some_and(|claim| is_for(&claim)));
    found.map(|claim| claim.key.name().to_owned())
}

fn make(
    view: &View,
    pod: &Object,
    (entry, template): (&str, &str),
    generate: impl Fn(&str) -> String,
) -> Result<Action, String> {
    let namespace = pod.key.namespace();
    let found = objects::get::<ResourceClaimTemplate>(view, &Key::new(&DEVICE_TEMPLATES, namespace, template));
    let (_, found) = found.ok_or_else(|| {
        format!("resource claim template {template:?}: resourceclaimtemplate.resource.k8s.io {template:?} not found")
    })?;
    let (given, prefix) = (found.spec.metadata.clone().unwrap_or_default(), prefix(pod.key.name(), entry));
    let key = Key::new(&DEVICE_CLAIMS, namespace, &generate(&prefix));
    let owner = objects::controlled_by("v1", "Pod", pod.key.name(), &pod.meta.uid);
    let mut claim = ResourceClaim { spec: found.spec.spec.clone(), ..ResourceClaim::default() };
    let metadata = &mut claim.metadata;
    (metadata.name, metadata.generate_name) = (Some(key.name().to_owned()), Some(prefix));
    (metadata.namespace, metadata.labels, metadata.annotations) =
        (Some(namespace.to_owned()), given.labels, given.annotations);
    metadata.annotations.get_or_insert_default().insert(POD_CLAIM_NAME.to_owned(), entry.to_owned());
    metadata.owner_references = Some(vec![OwnerReference { block_owner_deletion: None, ..owner }]);
    Ok(Action::Create { key, object: serde_json::to_value(&claim).map_err(|error| error.to_string())? })
}

/// `POD-ENTRY-`; where that is too long for a name, both give way alike.
fn prefix(pod: &str, entry: &str) -> String {
    const MOST: usize = 57;
    let whole = (pod.len() + entry.len() + 2).max(MOST);
    let cut = |name: &str| name.get(..name.len() * MOST / whole).unwrap_or(name).trim_end_matches('.').to_owned();
    format!("{}-{}-", cut(pod), cut(entry)).trim_start_matches('-').to_owned()
}

/// A pod that got its node from somebody else than the scheduler may share a claim that has its devices.
fn reserve(object: &Object, pod: &Pod, held: &Object) -> Option<Action> {
    pods::node_name(pod)?;
    let claim = objects::decode::<ResourceClaim>(held)?;
    let open = devices::is_allocated(&claim) && !held.meta.deleting && devices::users(&claim).len() < USERS_MOST;
    (open && !devices::is_reserved_for(&claim, &object.meta.uid)).then(|| {
        let users = devices::users_and(&claim, object.key.name(), &object.meta.uid);
        Action::patch_status(held, json!({ "status": { "reservedFor": users } }))
    })
}
