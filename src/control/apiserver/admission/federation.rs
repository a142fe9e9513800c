//! Reserves a federation's namespaces for administrators, and limits what a member can store on its hub.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::Attributes;
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;

const GROUP: &str = "federation.raftsman.io";
const NAMESPACES: [&str; 2] = ["raftsman-federation", "raftsman-federation-shared"];
const MEMBER_NAMESPACE_PREFIX: &str = "raftsman-member-";
const MAX_REPORTS: usize = 10_000;
/// Of one member's ClusterReports together. Every other member stores a copy.
const MAX_REPORT_BYTES: usize = 32 << 20;

pub(super) struct Federation;

impl AdmissionPlugin for Federation {
    fn name(&self) -> &'static str {
        "FederationMembership"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let info = review.target.info();
        let is_write = matches!(review.operation, Operation::Create | Operation::Update);
        let checked = if review.creates("namespaces") {
            check_namespace(review)
        } else if is_write
            && (info.group, info.plural) == (GROUP, "clusterreports")
            && review.target.subresource.is_none()
            && review.target.namespace.starts_with(MEMBER_NAMESPACE_PREFIX)
        {
            check_report(review)
        } else {
            Ok(())
        };

        checked.map_err(|reason| Status::forbidden(info.group, info.plural, meta::name(review.object), &reason).into())
    }
}

/// Whoever controls one of these namespaces can forge join tokens, or put the cluster under another hub.
fn check_namespace(review: &AdmissionContext<'_>) -> Result<(), String> {
    let name = meta::name(review.object);
    if !NAMESPACES.contains(&name) && !name.starts_with(MEMBER_NAMESPACE_PREFIX) {
        return Ok(());
    }
    let [verb, group, resource] = ["create", GROUP, "works"].map(str::to_owned);
    let attributes = Attributes { verb, group, resource, ..Attributes::default() };
    let decision = review.access.authorize(review.context.view, review.user, &attributes);
    decision.map_err(|_| "this name is reserved for `raftsman federation`; choose another".to_owned())
}

fn check_report(review: &AdmissionContext<'_>) -> Result<(), String> {
    // A finalizer would block the member's removal, and an owner reference the deletion of the owner.
    for field in ["metadata.finalizers", "metadata.ownerReferences"] {
        let before = review.old.map_or(&[][..], |old| old.list(field));
        if review.object.list(field).iter().any(|entry| !before.contains(entry)) {
            return Err(format!("a member's report cannot have {field}"));
        }
    }

    let size = review.object.to_string().len();
    if review.old.is_some_and(|old| size <= old.to_string().len()) {
        return Ok(());
    }

    let resource = review.target.resource();
    let name = meta::name(review.object);
    let reports = review.context.view.list(&resource, Some(&review.target.namespace));
    let others = reports.filter(|report| report.key.name() != name);
    let (count, bytes) = others.fold((1, size), |(count, bytes), report| (count + 1, bytes + report.json_len()));
    if count > MAX_REPORTS || bytes > MAX_REPORT_BYTES {
        return Err(format!(
            "a member can have at most {MAX_REPORTS} reports and {} MiB on the hub; export fewer Services",
            MAX_REPORT_BYTES >> 20
        ));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::auth::UserInfo;
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_state::memory::MemoryStore;
    use serde_json::json;
    use std::sync::Arc;

    #[tokio::test]
    async fn only_an_administrator_creates_a_reserved_namespace() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let admin = Caller { term: None, ..Caller::leader(0) };
        let options = WriteOptions::default();
        let jane = Caller::client(UserInfo::named("jane"), "test");
        let namespaces = Target::named("", "v1", "namespaces", "", "").unwrap();

        for name in ["raftsman-federation", "raftsman-federation-shared", "raftsman-member-east"] {
            let namespace = json!({"metadata": {"name": name}});
            let error = api.create(&jane, &namespaces, namespace.clone(), &options).await.err().unwrap();
            assert!(error.message.contains("is reserved"), "{error}");
            api.create(&admin, &namespaces, namespace, &options).await.unwrap();
        }

        api.create(&jane, &namespaces, json!({"metadata": {"name": "raftsman-tests"}}), &options).await.unwrap();
    }
}
