//! The `NamespaceLifecycle` plugin: rejects creation in missing or terminating namespaces, and deletion of system
//! namespaces.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/namespace/lifecycle/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Key, Resource};
use serde_json::json;

pub(super) struct NamespaceLifecycle;

const IMMORTAL_NAMESPACES: &[&str] = &["default", "kube-system", "kube-public"];

impl AdmissionPlugin for NamespaceLifecycle {
    fn name(&self) -> &'static str {
        "NamespaceLifecycle"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let target = review.target;
        let info = target.info();

        match review.operation {
            Operation::Delete
                if target.is_core("namespaces") && IMMORTAL_NAMESPACES.contains(&target.name.as_str()) =>
            {
                Err(Status::forbidden("", "namespaces", &target.name, "this namespace may not be deleted").into())
            }
            Operation::Create if info.namespaced => {
                let key = Key::new(&Resource::from("namespaces"), "", &target.namespace);
                let Some(namespace) = review.context.view.get(&key) else {
                    return Err(Status::not_found("", "namespaces", &target.namespace).into());
                };
                if !namespace.meta.deleting {
                    return Ok(());
                }

                let reason = format!(
                    "unable to create new content in namespace {} because it is being terminated",
                    target.namespace
                );
                let mut status = Status::forbidden(info.group, info.plural, &target.name, &reason);
                if let Some(details) = &mut status.details {
                    details["causes"] = json!([{
                        "reason": "NamespaceTerminating",
                        "message": format!("namespace {} is being terminated", target.namespace),
                        "field": "metadata.namespace",
                    }]);
                }
                Err(status.into())
            }
            _ => Ok(()),
        }
    }
}
