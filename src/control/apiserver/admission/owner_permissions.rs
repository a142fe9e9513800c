//! The `OwnerReferencesPermissionEnforcement` plugin: an owner reference may not cause or block a deletion that its
//! author could not (upstream's `gc/gc_admission.go`).
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/gc/gc_admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::{Attributes, Decision};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::meta::{self, OwnerRef};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use serde_json::Value;

const OWNERS: &str = "metadata.ownerReferences";

pub(super) struct OwnerPermissions;

#[derive(Debug, thiserror::Error)]
enum Violation {
    #[error("cannot set an ownerRef on a resource that the user may not delete")]
    Delete,
    #[error("cannot set blockOwnerDeletion: the owner's kind {0} is not served")]
    UnknownKind(String),
    #[error("cannot set blockOwnerDeletion: the user may not update {0}")]
    Finalizers(String),
}

impl AdmissionPlugin for OwnerPermissions {
    fn name(&self) -> &'static str {
        "OwnerReferencesPermissionEnforcement"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let info = review.target.info();
        let forbidden = |reason: &str| Status::forbidden(info.group, info.plural, &review.target.name, reason);

        check(review).map_err(|violation| forbidden(&violation.to_string()).into())
    }
}

fn check(review: &AdmissionContext<'_>) -> Result<(), Violation> {
    let old = review.old.unwrap_or(&Value::Null);
    let is_write = matches!(review.operation, Operation::Create | Operation::Update);
    if !is_write || review.object.list(OWNERS) == old.list(OWNERS) {
        return Ok(());
    }

    if review.operation == Operation::Update {
        check_delete(review)?;
    }

    let old_owners = meta::owners(old);
    let was_blocking = |uid: &str| old_owners.iter().any(|owner| owner.uid == uid && owner.block_deletion);
    let owners = meta::owners(review.object);
    let mut newly_blocking = owners.iter().filter(|owner| owner.block_deletion && !was_blocking(owner.uid));

    newly_blocking.try_for_each(|owner| check_finalizers(review, owner))
}

fn check_delete(review: &AdmissionContext<'_>) -> Result<(), Violation> {
    let target = review.target;
    let info = target.info();
    let resource = match target.subresource.map(Subresource::path) {
        Some(subresource) => format!("{}/{subresource}", info.plural),
        None => info.plural.to_owned(),
    };

    let attributes = Attributes {
        verb: "delete".to_owned(),
        group: info.group.to_owned(),
        resource,
        namespace: target.namespace.clone(),
        name: target.name.clone(),
        ..Attributes::default()
    };
    if is_allowed(review, &attributes) { Ok(()) } else { Err(Violation::Delete) }
}

fn check_finalizers(review: &AdmissionContext<'_>, owner: &OwnerRef<'_>) -> Result<(), Violation> {
    let update = |group: &str, plural: &str, namespace: &str, name: &str| Attributes {
        verb: "update".to_owned(),
        group: group.to_owned(),
        resource: format!("{plural}/finalizers"),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..Attributes::default()
    };
    if is_allowed(review, &update("*", "*", "", "*")) {
        return Ok(());
    }

    let (group, version) = owner.api_version.split_once('/').unwrap_or(("", owner.api_version));
    let kind = review.context.kinds.by_kind(group, version, owner.kind);
    let info = kind.ok_or_else(|| Violation::UnknownKind(owner.kind.to_owned()))?.info();
    let namespace = if info.namespaced { review.target.namespace.as_str() } else { "" };

    let attributes = update(info.group, info.plural, namespace, owner.name);
    if is_allowed(review, &attributes) { Ok(()) } else { Err(Violation::Finalizers(attributes.resource)) }
}

fn is_allowed(review: &AdmissionContext<'_>, attributes: &Attributes) -> bool {
    matches!(review.access.decide(review.context.view, review.user, attributes), Decision::Allowed(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::UserInfo;
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, PatchKind, Target, WriteOptions};
    use raftsman_state::memory::MemoryStore;
    use serde_json::json;
    use std::sync::Arc;

    async fn api_that_allows(verb: &str, resource: &str) -> Arc<Api> {
        let enabled_admission_plugins = vec![OwnerPermissions.name().to_owned()];
        let config = ApiConfig { enabled_admission_plugins, ..ApiConfig::default() };
        let api = Api::new(Arc::new(MemoryStore::default()), config);
        let admin = Caller { term: None, ..Caller::leader(0) };
        crate::bootstrap(&api, &admin).await.unwrap();

        let role = json!({ "rules": [{ "apiGroups": [""], "resources": [resource], "verbs": [verb] }] });
        let subjects = json!([{ "kind": "User", "name": "jane" }]);
        let binding = json!({ "roleRef": { "kind": "Role", "name": "a" }, "subjects": subjects });
        for (plural, object) in [("roles", role), ("rolebindings", binding)] {
            let target = Target::named("rbac.authorization.k8s.io", "v1", plural, "default", "a").unwrap();
            api.create(&admin, &target, object, &WriteOptions::default()).await.unwrap();
        }
        api
    }

    #[tokio::test]
    async fn blocking_needs_the_owners_finalizers_and_changing_owners_needs_delete() {
        let jane = Caller::client(UserInfo::named("jane"), "test");
        let options = WriteOptions::default();
        let target = |name| Target::named("", "v1", "configmaps", "default", name).unwrap();
        let owned = |blocks: bool| {
            let owner =
                json!({ "apiVersion": "v1", "kind": "Secret", "name": "s", "uid": "u", "blockOwnerDeletion": blocks });
            json!({ "metadata": { "ownerReferences": [owner] } })
        };
        let unowned = json!({ "metadata": { "ownerReferences": null } });

        for (verb, resource, may_block, may_change) in
            [("update", "secrets/finalizers", true, false), ("delete", "configmaps", false, true)]
        {
            let api = api_that_allows(verb, resource).await;
            api.create(&jane, &target("plain"), owned(false), &options).await.unwrap();

            let blocking = api.create(&jane, &target("blocking"), owned(true), &options).await;
            assert_eq!(blocking.is_ok(), may_block, "{resource}");

            let changed = api.patch(&jane, &target("plain"), PatchKind::Merge, &unowned, &options).await;
            assert_eq!(changed.is_ok(), may_change, "{resource}");
        }
    }
}
