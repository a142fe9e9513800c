//! Mutating and validating admission webhooks.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/generic/webhook.go`.

mod call;
mod hook;
mod reasons;
pub(super) mod request;
mod response;
#[cfg(test)]
mod tests;

use super::{AdmissionContext, AdmissionPlugin};
use crate::derived::{ByName, Derived};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use hook::Webhook;

/// The webhooks of each configuration.
type Configurations = Derived<ByName<Vec<Webhook>>>;

fn configurations(resource: &str) -> Configurations {
    Derived::by_name(resource, |_, configuration| Some(Webhook::parse_all(configuration)))
}

/// Upstream's `MutatingAdmissionWebhook`.
pub(super) struct Mutating(Configurations);

impl Default for Mutating {
    fn default() -> Self {
        Self(configurations("admissionregistration.k8s.io/mutatingwebhookconfigurations"))
    }
}

impl AdmissionPlugin for Mutating {
    fn name(&self) -> &'static str {
        "MutatingAdmissionWebhook"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let configurations = self.0.at(review.context.view);
        if configurations.is_empty() || is_exempt(review) {
            return Ok(());
        }

        // Webhooks to reinvoke if a later one changes the object.
        let mut reinvoke = Vec::new();
        for hook in configurations.values().flatten() {
            let before = review.object.clone();
            if !hook.mutate(review)? {
                continue;
            }
            if *review.object != before {
                reinvoke.iter_mut().for_each(|(_, changed)| *changed = true);
            }
            if hook.reinvoke_if_needed {
                reinvoke.push((hook, false));
            }
        }

        for (hook, _) in reinvoke.into_iter().filter(|(_, changed)| *changed) {
            hook.mutate(review)?;
        }

        Ok(())
    }
}

/// Upstream's `ValidatingAdmissionWebhook`.
pub(super) struct Validating(Configurations);

impl Default for Validating {
    fn default() -> Self {
        Self(configurations("admissionregistration.k8s.io/validatingwebhookconfigurations"))
    }
}

impl AdmissionPlugin for Validating {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionWebhook"
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let configurations = self.0.at(review.context.view);
        if configurations.is_empty() || is_exempt(review) {
            return Ok(());
        }

        // Validating webhooks are independent of each other, so they are called together.
        let mut requests = Vec::new();
        for hook in configurations.values().flatten() {
            match hook.validate(review) {
                Err(PlanError::NeedsWebhooks(more)) => requests.extend(more),
                other => other?,
            }
        }

        if requests.is_empty() { Ok(()) } else { Err(PlanError::NeedsWebhooks(requests)) }
    }
}

/// Admission configuration is exempt, so that a broken webhook or policy cannot block its own repair.
pub(super) fn is_exempt(review: &AdmissionContext<'_>) -> bool {
    let info = review.target.info();
    info.group == "admissionregistration.k8s.io"
}
