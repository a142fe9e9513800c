//! Records the requesting user in a CertificateSigningRequest, overwriting whatever the client sent.
//!
//! Mirrors Kubernetes' `pkg/registry/certificates/certificates/strategy.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::value::{remove, set};
use serde_json::json;

/// Fills in what upstream's strategy for certificate signing requests takes from the request.
pub(super) struct Requestor;

impl AdmissionPlugin for Requestor {
    fn name(&self) -> &'static str {
        "CertificateRequestor"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let info = review.target.info();
        let target = review.target;
        let is_csr = (info.group, info.plural) == ("certificates.k8s.io", "certificatesigningrequests");
        if review.operation != Operation::Create || !is_csr || target.subresource.is_some() {
            return Ok(());
        }

        let user = review.user;
        for field in ["username", "uid", "groups", "extra"] {
            remove(review.object, &format!("spec.{field}"));
        }

        set(review.object, "spec.username", user.name.as_str());
        set(review.object, "spec.groups", json!(user.groups));
        if !user.uid.is_empty() {
            set(review.object, "spec.uid", user.uid.as_str());
        }
        if !user.extra.is_empty() {
            set(review.object, "spec.extra", json!(user.extra));
        }

        Ok(())
    }
}
