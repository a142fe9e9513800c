//! The `Tenant` plugin: sets up a namespace that becomes a tenant, and rejects objects that would reach beyond one.

mod expansion;
mod namespace;
mod objects;
mod priority;

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::{Attributes, Decision};
use crate::shares::is_tenant;
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Resource, View};
use serde_json::Value;

const CONTROLLERS_GROUP: &str = "system:serviceaccounts:kube-system";

pub(super) struct Tenant;

impl AdmissionPlugin for Tenant {
    fn name(&self) -> &'static str {
        "Tenant"
    }

    fn reads(&self) -> Reads {
        Reads::resources(&[priority::CLASSES])
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        if review.config.tenants_by_default && is_write(review) && review.target.is_core("namespaces") {
            namespace::apply_default(review);
        }
        Ok(())
    }

    fn validate(&self, review: &AdmissionContext<'_>, effects: &mut Effects) -> Result<(), PlanError> {
        let target = review.target;
        if !is_write(review) {
            return Ok(());
        }

        if target.is_core("namespaces") {
            namespace::check_labels(review)?;
            namespace::provision(review, effects)?;
        } else if target.subresource.is_none() && is_tenant(review.context.view, &target.namespace) {
            objects::check(review).map_err(|violation| forbidden(review, &violation.to_string()))?;
            expansion::check(review).map_err(|excess| forbidden(review, &excess.to_string()))?;
            priority::check(review).map_err(|error| forbidden(review, &error.to_string()))?;
        }
        Ok(())
    }
}

fn is_write(review: &AdmissionContext<'_>) -> bool {
    matches!(review.operation, Operation::Create | Operation::Update)
}

fn acts_for_cluster(review: &AdmissionContext<'_>) -> bool {
    review.user.is_in_group(CONTROLLERS_GROUP) || has_cluster_wide_access(review)
}

/// Whether the user may change this resource throughout the cluster, and so does not act as a tenant.
fn has_cluster_wide_access(review: &AdmissionContext<'_>) -> bool {
    let info = review.target.info();

    ["update", "patch"].into_iter().any(|verb| {
        let attributes = Attributes {
            verb: verb.to_owned(),
            group: info.group.to_owned(),
            resource: info.plural.to_owned(),
            ..Attributes::default()
        };
        matches!(review.access.decide(review.context.view, review.user, &attributes), Decision::Allowed(_))
    })
}

fn forbidden(review: &AdmissionContext<'_>, reason: &str) -> Status {
    let info = review.target.info();
    Status::forbidden(info.group, info.plural, &review.target.name, reason)
}

/// For resources of which there are few.
fn read_all(view: &View, resource: &str, namespace: Option<&str>) -> Vec<Value> {
    let stored = view.list(&Resource::from(resource), namespace);
    stored.filter_map(|object| serde_json::from_slice(&object.json()).ok()).collect()
}
