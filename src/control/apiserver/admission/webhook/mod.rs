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
use crate::revision_cache::RevisionCache;
use crate::webhook_client::PlanError;
use crate::write::Effects;
use hook::Webhook;

/// Upstream's `MutatingAdmissionWebhook`.
pub(super) struct Mutating(RevisionCache<Webhook>);

impl Default for Mutating {
    fn default() -> Self {
        Self(RevisionCache::new("admissionregistration.k8s.io/mutatingwebhookconfigurations"))
    }
}

impl AdmissionPlugin for Mutating {
    fn name(&self) -> &'static str {
        "MutatingAdmissionWebhook"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let hooks = self.0.get(review.context.view, Webhook::parse_all);
        if hooks.is_empty() || is_exempt(review) {
            return Ok(());
        }

        // Webhooks to reinvoke if a later one changes the object.
        let mut reinvoke = Vec::new();
        for hook in hooks.iter() {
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
pub(super) struct Validating(RevisionCache<Webhook>);

impl Default for Validating {
    fn default() -> Self {
        Self(RevisionCache::new("admissionregistration.k8s.io/validatingwebhookconfigurations"))
    }
}

impl AdmissionPlugin for Validating {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionWebhook"
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let hooks = self.0.get(review.context.view, Webhook::parse_all);
        if hooks.is_empty() || is_exempt(review) {
            return Ok(());
        }

        // Validating webhooks are independent of each other, so they are called together.
        let mut requests = Vec::new();
        for hook in hooks.iter() {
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
