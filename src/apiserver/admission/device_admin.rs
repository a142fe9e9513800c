//! Devices that others use are asked for only in namespaces whose label allows it.

use super::{Admission, Operation, Review};
use crate::outside::Halt;
use crate::write::Effects;
use raftsman_api::devices::ADMIN_ACCESS;
use raftsman_api::meta;
use raftsman_api::status::{Cause, Status};
use raftsman_api::value::At;
use raftsman_state::{Key, Resource};
use serde_json::Value;

/// Upstream does this where it validates claims and their templates.
pub(super) struct DeviceAdminAccess;

/// Lists of claims and templates, and where their items ask for it.
const PLACES: [(&str, &str); 3] = [
    ("spec.devices.requests", "exactly.adminAccess"),
    ("spec.spec.devices.requests", "exactly.adminAccess"),
    ("status.allocation.devices.results", "adminAccess"),
];

/// The first field that asks for it, in a list that did not before.
fn newly_asked(object: &Value, old: Option<&Value>) -> Option<String> {
    PLACES.into_iter().find_map(|(list, field)| {
        let asks = |object: &Value| object.list(list).iter().position(|item| item.flag(field));
        let at = asks(object).filter(|_| old.and_then(asks).is_none())?;
        Some(format!("{list}[{at}].adminAccess"))
    })
}

impl Admission for DeviceAdminAccess {
    fn name(&self) -> &'static str {
        "DeviceAdminAccess"
    }

    fn validate(&self, review: &Review<'_>, _effects: &mut Effects) -> Result<(), Halt> {
        let info = review.target.info();
        if info.group != "resource.k8s.io" || !matches!(review.operation, Operation::Create | Operation::Update) {
            return Ok(());
        }
        let Some(field) = newly_asked(review.object, review.old) else { return Ok(()) };
        let namespace = review.known.view.get(&Key::new(&Resource::from("namespaces"), "", &review.target.namespace));
        if namespace.is_some_and(|namespace| namespace.meta.label(ADMIN_ACCESS) == Some("true")) {
            return Ok(());
        }
        let why =
            format!("admin access to devices requires the `{ADMIN_ACCESS}: true` label on the containing namespace");
        Err(Status::invalid(info.group, info.kind, meta::name(review.object), vec![Cause::forbidden(field, why)])
            .into())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_store::memory::MemoryStore;
    use serde_json::json;
    use std::sync::Arc;

    #[tokio::test]
    async fn admin_access_needs_the_label_of_its_namespace() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let (caller, options) = (Caller { term: None, ..Caller::leader(0) }, WriteOptions::default());
        crate::bootstrap(&api, &caller).await.unwrap();
        let namespaces = Target::named("", "v1", "namespaces", "", "").unwrap();
        let admins = json!({"metadata": {"name": "admins", "labels": {ADMIN_ACCESS: "true"}}});
        api.create(&caller, &namespaces, admins, &options).await.unwrap();
        let spec =
            json!({"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "c", "adminAccess": true}}]}});
        for (plural, spec) in [("resourceclaims", spec.clone()), ("resourceclaimtemplates", json!({"spec": spec}))] {
            let object = json!({"metadata": {"name": "c"}, "spec": spec});
            let target = |namespace| Target::named("resource.k8s.io", "v1", plural, namespace, "").unwrap();
            let refused = api.create(&caller, &target("default"), object.clone(), &options).await.err().unwrap();
            assert!(refused.message.contains("requests[0].adminAccess: Forbidden: admin access"), "{refused}");
            api.create(&caller, &target("admins"), object, &options).await.unwrap();
        }
    }
}
