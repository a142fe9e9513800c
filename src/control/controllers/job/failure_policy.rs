//! Evaluates `podFailurePolicy` (KEP-3329) and `backoffLimitPerIndex` (KEP-3850).
//!
//! Mirrors Kubernetes' `pkg/controller/job/pod_failure_policy.go`.

use super::{SyncContext, build, job_pods::JobPod};
use k8s_openapi::api::batch::v1::{JobSpec, PodFailurePolicyOnExitCodesRequirement as ExitCodes};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};

/// The action of the first matching rule.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PolicyAction {
    /// The default, also when no rule matches.
    Count,
    Ignore,
    FailIndex,
    /// Fails the Job with this message.
    FailJob(String),
}

pub(super) fn evaluate(spec: &JobSpec, pod: &Pod) -> PolicyAction {
    let rules = spec.pod_failure_policy.as_ref().map(|policy| policy.rules.as_slice()).unwrap_or_default();
    let Some(status) = &pod.status else {
        return PolicyAction::Count;
    };

    let name = || {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        format!("{}/{}", text(&pod.metadata.namespace), text(&pod.metadata.name))
    };

    for (index, rule) in rules.iter().enumerate() {
        let message = if let Some(codes) = &rule.on_exit_codes {
            exit_code(status, codes).map(|(container, code)| {
                format!("Container {container} for pod {} failed with exit code {code}", name())
            })
        } else {
            let conditions = status.conditions.as_deref().unwrap_or_default();
            let patterns = rule.on_pod_conditions.as_deref().unwrap_or_default();
            let matching = conditions.iter().find(|condition| {
                let same_type = patterns.iter().filter(|pattern| pattern.type_ == condition.type_);
                same_type
                    .map(|pattern| pattern.status.as_deref().unwrap_or("True"))
                    .any(|status| status == condition.status)
            });
            matching.map(|condition| format!("Pod {} has condition {}", name(), condition.type_))
        };

        if let Some(message) = message {
            return match rule.action.as_str() {
                "Ignore" => PolicyAction::Ignore,
                "FailIndex" => PolicyAction::FailIndex,
                "FailJob" => PolicyAction::FailJob(format!("{message} matching FailJob rule at index {index}")),
                _ => PolicyAction::Count,
            };
        }
    }

    PolicyAction::Count
}

/// The first container whose exit code matches, containers before init containers.
fn exit_code<'a>(status: &'a PodStatus, codes: &ExitCodes) -> Option<(&'a str, i32)> {
    let lists = [&status.container_statuses, &status.init_container_statuses];
    let all = lists.into_iter().flat_map(|list| list.as_deref().unwrap_or_default());
    let terminated = all.filter_map(|container: &ContainerStatus| {
        let code = container.state.as_ref()?.terminated.as_ref()?.exit_code;
        Some((container.name.as_str(), code))
    });
    terminated.filter(|(name, _)| codes.container_name.as_ref().is_none_or(|only| only == name)).find(|(_, code)| {
        let listed = codes.values.contains(code);
        *code != 0 && if codes.operator == "NotIn" { !listed } else { listed }
    })
}

/// Whether a failed pod counts against the job's limits.
pub(super) fn counts(spec: &JobSpec, pod: &Pod) -> bool {
    evaluate(spec, pod) != PolicyAction::Ignore
}

/// Whether a pod's failure makes its index fail for good.
pub(super) fn fails_index(ctx: &SyncContext<'_>, member: &JobPod, limit: i32) -> bool {
    if !member.has_failed(ctx) {
        return false;
    }
    match evaluate(ctx.spec, &member.decoded()) {
        PolicyAction::FailIndex => true,
        PolicyAction::Ignore => false,
        PolicyAction::Count | PolicyAction::FailJob(_) => build::failures(&member.decoded()).counted >= limit,
    }
}
