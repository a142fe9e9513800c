//! DRA admin access (to devices in use by others) may be requested only in namespaces labeled to allow it.
//!
//! Mirrors Kubernetes' `pkg/registry/resource/utils.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_api::devices::ADMIN_ACCESS_LABEL;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_resources::meta_validation;
use raftsman_state::{Key, Resource};
use serde_json::Value;

/// Upstream makes this check when it validates ResourceClaims and ResourceClaimTemplates.
pub(super) struct DeviceAdminAccess;

/// The lists in claims and templates, each with the field of its items that requests admin access.
const ADMIN_ACCESS_FIELDS: [(&str, &str); 3] = [
    ("spec.devices.requests", "exactly.adminAccess"),
    ("spec.spec.devices.requests", "exactly.adminAccess"),
    ("status.allocation.devices.results", "adminAccess"),
];

/// The first field that requests admin access, in a list that did not request it before.
fn newly_requested_field(object: &Value, old: Option<&Value>) -> Option<String> {
    ADMIN_ACCESS_FIELDS.into_iter().find_map(|(list, field)| {
        let find_request = |object: &Value| object.list(list).iter().position(|item| item.flag(field));
        let index = find_request(object).filter(|_| old.and_then(find_request).is_none())?;

        // Upstream reports a template under the path of a claim.
        Some(format!("{}[{index}].adminAccess", list.replace("spec.spec.", "spec.")))
    })
}

/// The error for newly requested admin access, unless the namespace allows it.
fn forbidden_access(review: &AdmissionContext<'_>) -> Option<Cause> {
    let is_write = matches!(review.operation, Operation::Create | Operation::Update);
    if review.target.info().group != "resource.k8s.io" || !is_write {
        return None;
    }

    let field = newly_requested_field(review.object, review.old)?;
    let namespace = review.context.view.get(&Key::new(&Resource::from("namespaces"), "", &review.target.namespace));
    if namespace.is_some_and(|namespace| namespace.meta.label(ADMIN_ACCESS_LABEL) == Some("true")) {
        return None;
    }

    let reason =
        format!("admin access to devices requires the `{ADMIN_ACCESS_LABEL}: true` label on the containing namespace");
    Some(Cause::forbidden(field, reason))
}

fn invalid(review: &AdmissionContext<'_>, causes: Vec<Cause>) -> PlanError {
    let info = review.target.info();
    Status::invalid(info.group, info.kind, meta::name(review.object), causes).into()
}

impl AdmissionPlugin for DeviceAdminAccess {
    fn name(&self) -> &'static str {
        "DeviceAdminAccess"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    /// An invalid object never reaches the validating phase, so the error is reported here together with the others.
    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let Some(forbidden) = forbidden_access(review) else { return Ok(()) };

        let target = review.target;
        let writes_status = target.subresource == Some(Subresource::Status);
        if forbidden.field.starts_with("status.") != writes_status {
            return Ok(());
        }

        let mut object = review.object.clone();
        let mut causes = vec![forbidden];
        match review.old {
            None => {
                target.kind.prepare_create(&mut object, review.context.request_time);
                causes.extend(meta_validation::validate(&object, target.info()));
                causes.extend(target.kind.validate(&object));
            }
            Some(old) if writes_status => {
                target.kind.prepare_update(&mut object, old, target.subresource);
                let change = target.kind.validate_change(&object, old, target.subresource);
                causes.extend(change.object.into_iter().chain(change.update));
            }
            // The spec is immutable, which is all that upstream reports.
            Some(_) => return Ok(()),
        }

        Err(invalid(review, causes))
    }

    fn validate(&self, review: &AdmissionContext<'_>, _effects: &mut Effects) -> Result<(), PlanError> {
        forbidden_access(review).map_or(Ok(()), |forbidden| Err(invalid(review, vec![forbidden])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_state::memory::MemoryStore;
    use serde_json::json;
    use std::sync::Arc;

    #[tokio::test]
    async fn admin_access_requires_namespace_label() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let caller = Caller { term: None, ..Caller::leader(0) };
        let options = WriteOptions::default();
        crate::bootstrap(&api, &caller).await.unwrap();

        let namespaces = Target::named("", "v1", "namespaces", "", "").unwrap();
        let admins = json!({"metadata": {"name": "admins", "labels": {ADMIN_ACCESS_LABEL: "true"}}});
        api.create(&caller, &namespaces, admins, &options).await.unwrap();

        let spec =
            json!({"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "c", "adminAccess": true}}]}});
        for (plural, spec) in [("resourceclaims", spec.clone()), ("resourceclaimtemplates", json!({"spec": spec}))] {
            let object = json!({"metadata": {"name": "c"}, "spec": spec});
            let target = |namespace| Target::named("resource.k8s.io", "v1", plural, namespace, "").unwrap();
            let error = api.create(&caller, &target("default"), object.clone(), &options).await.err().unwrap();
            assert!(error.message.contains("requests[0].adminAccess: Forbidden: admin access"), "{error}");
            api.create(&caller, &target("admins"), object, &options).await.unwrap();
        }
    }
}
