//! Rejects the creation of custom resources whose CRD is being deleted.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/customresource_handler.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::status::Status;
use raftsman_resources::crd::CRDS;
use raftsman_resources::kind::Schema;
use raftsman_state::{Key, Resource};

/// Upstream makes this check in its custom resource handler.
pub(super) struct CrdLifecycle;

impl AdmissionPlugin for CrdLifecycle {
    fn name(&self) -> &'static str {
        "CustomResourceDefinitionLifecycle"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let info = review.target.info();
        if review.operation != Operation::Create || !matches!(review.target.kind.schema(), Schema::Custom(_)) {
            return Ok(());
        }
        let key = Key::new(&Resource::from(CRDS), "", &format!("{}.{}", info.plural, info.group));
        if review.context.view.get(&key).is_some_and(|crd| !crd.meta.deleting) {
            return Ok(());
        }
        let reason = "create not allowed while custom resource definition is terminating";
        Err(Status::new(405, "MethodNotAllowed", reason).into())
    }
}
