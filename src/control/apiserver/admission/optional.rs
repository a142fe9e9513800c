//! Plugins that only an API server for tests enables, to behave as the kube-apiserver that a suite has configured.

use super::{AdmissionContext, AdmissionPlugin, Reads};
use crate::webhook_client::PlanError;
use crate::write::Effects;

/// Runs a plugin if the configuration names it. raftsman's own writers do not expect it, so it sees only clients' writes.
pub(super) struct Optional<P>(pub P);

impl<P: AdmissionPlugin> Optional<P> {
    fn applies(&self, review: &AdmissionContext<'_>) -> bool {
        review.is_client && review.config.enabled_admission_plugins.iter().any(|name| name == self.name())
    }
}

impl<P: AdmissionPlugin> AdmissionPlugin for Optional<P> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn reads(&self) -> Reads {
        self.0.reads()
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        if self.applies(review) { self.0.mutate(review) } else { Ok(()) }
    }

    fn validate(&self, review: &AdmissionContext<'_>, effects: &mut Effects) -> Result<(), PlanError> {
        if self.applies(review) { self.0.validate(review, effects) } else { Ok(()) }
    }
}
