//! The `PodSecurity` plugin: enforces the Pod Security Standards selected by namespace labels.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/pod-security-admission/admission/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation};
use crate::audit;
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_api::tenant;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_resources::kind::Subresource;
use raftsman_resources::pod_security::{
    Level, LevelVersion, Policy, check_existing_pods, extract_pod, is_significant_update, violations,
};
use raftsman_state::{Key, Resource};
use serde_json::Value;

/// Upstream's `PodSecurity`, without exemptions.
pub(super) struct PodSecurity;

impl AdmissionPlugin for PodSecurity {
    fn name(&self) -> &'static str {
        "PodSecurity"
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        if !matches!(review.operation, Operation::Create | Operation::Update) {
            return Ok(());
        }
        let target = review.target;
        let subresource = review.target.subresource.map(Subresource::path);
        let is_pod = target.is_core("pods");
        if subresource.is_some() && !(is_pod && matches!(subresource, Some("ephemeralcontainers" | "resize"))) {
            return Ok(());
        }
        if target.is_core("namespaces") { check_namespace(review) } else { check_pod(review, is_pod) }
    }
}

/// The policy that a namespace's labels select, and their errors. A tenant's default level is `baseline`.
fn namespace_policy<'a>(label: impl Fn(&str) -> Option<&'a str>) -> (Policy, Vec<Cause>) {
    let is_tenant = tenant::is_tenant(label(tenant::LABEL));
    Policy::from_labels(|key| {
        label(key).or((is_tenant && key == "pod-security.kubernetes.io/enforce").then_some("baseline"))
    })
}

/// Enforces the policy on a pod. Objects with a pod template only get warnings.
fn check_pod(review: &AdmissionContext<'_>, is_pod: bool) -> Result<(), PlanError> {
    let view = review.context.view;
    let target = review.target;
    let info = target.info();
    let Some(pod) = extract_pod(info.group, info.plural, review.object) else {
        return Ok(());
    };
    let Some(namespace) = view.get(&Key::new(&Resource::from("namespaces"), "", &target.namespace)) else {
        return Ok(());
    };
    let (Policy { enforce, audit, warn }, _) = namespace_policy(|key| namespace.meta.label(key));

    if is_pod {
        if review.old.is_some_and(|old| !is_significant_update(pod, old)) {
            return Ok(());
        }

        audit::annotate("pod-security.kubernetes.io/enforce-policy", enforce.to_string());
        audit_violations(audit, pod);
        let enforced = violations(enforce, pod);
        if !enforced.is_empty() {
            let reason = format!("violates PodSecurity \"{enforce}\": {}", enforced.details());
            return Err(Status::forbidden("", "pods", &target.name, &reason).into());
        }
    } else {
        audit_violations(audit, pod);
    }

    let warned = violations(warn, pod);
    if !warned.is_empty() {
        review.warnings.add(format!("would violate PodSecurity \"{warn}\": {}", warned.details()));
    }

    Ok(())
}

/// Records violations of a standard as an audit annotation.
fn audit_violations(standard: LevelVersion, pod: &Value) {
    let audited = if audit::is_enabled() { violations(standard, pod) } else { return };
    if !audited.is_empty() {
        let text = format!("would violate PodSecurity \"{standard}\": {}", audited.details());
        audit::annotate("pod-security.kubernetes.io/audit-violations", text);
    }
}

/// Validates the labels. When the policy gets stricter, warns about existing pods that violate it.
fn check_namespace(review: &AdmissionContext<'_>) -> Result<(), PlanError> {
    let policy = |namespace: &Value| namespace_policy(|key| meta::label(namespace, key));
    let (Policy { enforce, .. }, errors) = policy(review.object);
    let before = review.old.map(policy);
    let name = review.target.name.as_str();
    if !errors.is_empty() && before.as_ref().is_none_or(|(_, old_errors)| *old_errors != errors) {
        return Err(Status::invalid("", "Namespace", name, errors).into());
    }

    let Some((Policy { enforce: before, .. }, _)) = before else {
        return Ok(());
    };
    let relaxed = enforce.minor == before.minor && enforce.level <= before.level;
    if enforce.level == Level::Privileged || relaxed {
        return Ok(());
    }

    let pods = review.context.view.list(&Resource::from("pods"), Some(name)).map(|pod| {
        let controller = pod.meta.controller().map(|owner| &*owner.uid);
        (pod.key.name(), controller, move || serde_json::from_slice(&pod.json()).ok())
    });
    check_existing_pods(name, enforce, pods).into_iter().for_each(|warning| review.warnings.add(warning));
    Ok(())
}
