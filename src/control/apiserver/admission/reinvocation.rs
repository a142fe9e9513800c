//! Runs a built-in plugin again after mutating policies and webhooks, so that what they add gets its defaults and checks too.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/reinvocation.go`.

use super::{AdmissionContext, AdmissionPlugin, Reads};
use crate::webhook_client::PlanError;
use raftsman_state::Resource;

const MUTATORS: [&str; 2] = [
    "admissionregistration.k8s.io/mutatingwebhookconfigurations",
    "admissionregistration.k8s.io/mutatingadmissionpolicybindings",
];

/// The mutating phase of an idempotent plugin for new pods.
pub(super) struct Reinvoked<P>(pub P);

impl<P: AdmissionPlugin> AdmissionPlugin for Reinvoked<P> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn reads(&self) -> Reads {
        self.0.reads()
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let view = review.context.view;
        let is_configured = |resource: &&str| view.list(&Resource::from(*resource), None).next().is_some();
        if review.creates("pods") && MUTATORS.iter().any(is_configured) { self.0.mutate(review) } else { Ok(()) }
    }
}
