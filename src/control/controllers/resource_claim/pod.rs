//! Creates a claim for each of a pod's templates, and reserves allocated claims for the pod.

use super::owned_claims;
use k8s_openapi::api::core::v1::{Pod, PodResourceClaimStatus};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_api::devices::{self, ClaimSource, MAX_CONSUMERS_PER_CLAIM, POD_CLAIM_NAME_ANNOTATION};
use raftsman_reconciler::objects::{self, DEVICE_CLAIMS, DEVICE_TEMPLATES};
use raftsman_reconciler::{Action, Now, Plan, TypeMeta, pods};
use raftsman_state::Key;
use raftsman_state::{Object, View};
use serde_json::json;

/// Why a claim cannot be built from its template.
#[derive(Debug, thiserror::Error)]
enum TemplateError {
    #[error("resource claim template {name:?}: resourceclaimtemplate.resource.k8s.io {name:?} not found")]
    NotFound { name: String },
    #[error(transparent)]
    Serialize(#[from] serde_json::Error),
}

pub(super) fn plan(view: &View, key: &Key, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let Some((object, pod)) = objects::get::<Pod>(view, key) else { return plan };
    if object.meta.deleting || pods::is_terminal(&pod) {
        return plan;
    }

    let old_statuses =
        pod.status.as_ref().and_then(|status| status.resource_claim_statuses.clone()).unwrap_or_default();
    let mut statuses = old_statuses.clone();
    let mut chain = Vec::new();

    for (salt, (entry, source)) in (0..).zip(devices::pod_claims(&pod)) {
        let claim = source.claim().and_then(|name| view.get(&Key::new(&DEVICE_CLAIMS, key.namespace(), name)));
        let is_own =
            |claim: &Object| claim.meta.owners.iter().any(|owner| owner.controller && owner.uid == object.meta.uid);
        if let Some(claim) = claim.filter(|claim| matches!(source, ClaimSource::Named(_)) || is_own(claim)) {
            plan.chain(reserve(&object, &pod, claim).into_iter().collect());
            continue;
        }

        let mut entries = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
        let template = entries
            .find(|reference| reference.name == entry)
            .and_then(|reference| reference.resource_claim_template_name.as_ref());
        let Some(template) = template else { continue };

        let failed = |error: &str| {
            let message = format!("PodResourceClaim {entry}: {error}");
            objects::warning_event(&object, TypeMeta::POD, "FailedResourceClaimCreation", message)
        };
        let name = match find_existing_claim(view, &object, entry) {
            Some(name) => name,
            None => match create_claim(view, &object, entry, template, |prefix| now.generate_name(prefix, salt)) {
                Ok(create) => {
                    if let Some(failure) = now.failure.as_ref().filter(|failure| failure.verb == "create") {
                        plan.push(failed(&format!("create ResourceClaim: {}", failure.message)));
                    }
                    let name = create.key().name().to_owned();
                    chain.push(create);
                    name
                }
                Err(error) => {
                    plan.push(failed(&error.to_string()));
                    continue;
                }
            },
        };

        statuses.retain(|status| status.name != entry);
        statuses.push(PodResourceClaimStatus { name: entry.to_owned(), resource_claim_name: Some(name) });
    }

    if statuses != old_statuses {
        chain.push(Action::merge_status(&object, json!({ "status": { "resourceClaimStatuses": statuses } })));
    }
    plan.chain(chain);
    plan
}

/// A claim that an earlier plan created but did not record in the pod's status.
fn find_existing_claim(view: &View, pod: &Object, entry: &str) -> Option<String> {
    let is_for = |claim: &ResourceClaim| {
        let annotation = claim.metadata.annotations.as_ref().and_then(|all| all.get(POD_CLAIM_NAME_ANNOTATION));
        annotation.is_some_and(|annotation| annotation == entry)
            && objects::controller(&claim.metadata).is_some_and(|owner| *owner.uid == *pod.meta.uid)
    };

    let existing_claim = owned_claims(view, pod)
        .find(|claim| objects::decode::<ResourceClaim>(claim).is_some_and(|claim| is_for(&claim)));
    existing_claim.map(|claim| claim.key.name().to_owned())
}

fn create_claim(
    view: &View,
    pod: &Object,
    entry: &str,
    template: &str,
    generate: impl Fn(&str) -> String,
) -> Result<Action, TemplateError> {
    let namespace = pod.key.namespace();
    let stored = objects::get::<ResourceClaimTemplate>(view, &Key::new(&DEVICE_TEMPLATES, namespace, template));
    let (_, claim_template) = stored.ok_or_else(|| TemplateError::NotFound { name: template.to_owned() })?;
    let template_meta = claim_template.spec.metadata.clone().unwrap_or_default();

    let prefix = prefix(pod.key.name(), entry);
    let key = Key::new(&DEVICE_CLAIMS, namespace, &generate(&prefix));
    let owner = objects::controller_reference("v1", "Pod", pod.key.name(), &pod.meta.uid);

    let mut claim = ResourceClaim { spec: claim_template.spec.spec.clone(), ..ResourceClaim::default() };
    let metadata = &mut claim.metadata;
    metadata.name = Some(key.name().to_owned());
    metadata.generate_name = Some(prefix);
    metadata.namespace = Some(namespace.to_owned());
    metadata.labels = template_meta.labels;
    metadata.annotations = template_meta.annotations;
    metadata.annotations.get_or_insert_default().insert(POD_CLAIM_NAME_ANNOTATION.to_owned(), entry.to_owned());
    metadata.owner_references = Some(vec![OwnerReference { block_owner_deletion: None, ..owner }]);

    Ok(Action::Create { key, object: serde_json::to_value(&claim)? })
}

/// `POD-ENTRY-`, with both parts shortened proportionally if it is too long for a name.
fn prefix(pod: &str, entry: &str) -> String {
    const MAX_PREFIX_LEN: usize = 57;
    let total = (pod.len() + entry.len() + 2).max(MAX_PREFIX_LEN);
    let cut =
        |name: &str| name.get(..name.len() * MAX_PREFIX_LEN / total).unwrap_or(name).trim_end_matches('.').to_owned();
    format!("{}-{}-", cut(pod), cut(entry)).trim_start_matches('-').to_owned()
}

/// Reserves an allocated claim for a pod that was bound without the scheduler.
fn reserve(object: &Object, pod: &Pod, claim_object: &Object) -> Option<Action> {
    pods::node_name(pod)?;
    let claim = objects::decode::<ResourceClaim>(claim_object)?;
    let is_reservable = devices::is_allocated(&claim)
        && !claim_object.meta.deleting
        && devices::consumers(&claim).len() < MAX_CONSUMERS_PER_CLAIM;
    (is_reservable && !devices::is_reserved_for(&claim, &object.meta.uid)).then(|| {
        let consumers = devices::consumers_with_pod(&claim, object.key.name(), &object.meta.uid);
        Action::patch_status(claim_object, json!({ "status": { "reservedFor": consumers } }))
    })
}
