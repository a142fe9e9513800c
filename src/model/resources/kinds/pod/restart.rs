//! A container's `restartPolicy` and `restartPolicyRules`.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::check::{supported, text};
use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, PodSpec};
use raftsman_apimachinery::status::Cause;

const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;
const POLICY_REQUIRED: &str = "must specify restartPolicy when restart rules are used";

/// Upstream does not validate the rules of an init container that has no policy.
pub fn validate_init(container: &Container, path: &str) -> Vec<Cause> {
    if container.restart_policy.is_none() && container.restart_policy_rules.is_some() {
        return vec![Cause::required(format!("{path}.restartPolicy"), POLICY_REQUIRED)];
    }
    validate(container, path)
}

pub fn validate(container: &Container, path: &str) -> Vec<Cause> {
    let at = format!("{path}.restartPolicy");
    let rules = container.restart_policy_rules.as_deref().unwrap_or_default();

    let mut causes = supported(&at, &container.restart_policy, &["Always", "OnFailure", "Never"]);
    if text(&container.restart_policy).is_empty() && !rules.is_empty() {
        causes.push(Cause::required(at, POLICY_REQUIRED));
    }

    let at = format!("{path}.restartPolicyRules");
    if rules.len() > MAX_RULES {
        causes.push(Cause::too_many(&at, rules.len(), MAX_RULES));
    }
    for (index, rule) in rules.iter().enumerate() {
        let at = format!("{at}[{index}]");

        let actions = ["Restart", "RestartAllContainers"];
        if !actions.contains(&rule.action.as_str()) {
            causes.push(Cause::not_supported(format!("{at}.action"), &rule.action, &actions));
        }

        let at = format!("{at}.exitCodes");
        let Some(codes) = &rule.exit_codes else {
            causes.push(Cause::required(at, "must be specified"));
            continue;
        };

        if !["In", "NotIn"].contains(&codes.operator.as_str()) {
            causes.push(Cause::not_supported(format!("{at}.operator"), &codes.operator, &["In", "NotIn"]));
        }
        let count = codes.values.as_ref().map_or(0, Vec::len);
        if count > MAX_EXIT_CODES {
            causes.push(Cause::too_many(format!("{at}.values"), count, MAX_EXIT_CODES));
        }
    }

    causes
}

/// Whether a rule can restart all containers of the pod, whatever their own policies are.
pub fn may_restart_all(spec: &PodSpec) -> bool {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut rules = containers.flat_map(|container| container.restart_policy_rules.iter().flatten());
    rules.any(|rule| rule.action == "RestartAllContainers")
}

/// Whether the container is started again after it has exited with `exit_code`.
pub fn restarts_after(container: &Container, spec: &PodSpec, exit_code: i32) -> bool {
    if container.restart_policy_rules.iter().flatten().any(|rule| matches_exit_code(rule, exit_code)) {
        return true;
    }

    match container.restart_policy.as_deref().unwrap_or(text(&spec.restart_policy)) {
        "Never" => false,
        "OnFailure" => exit_code != 0,
        _ => true,
    }
}

fn matches_exit_code(rule: &ContainerRestartRule, exit_code: i32) -> bool {
    rule.exit_codes.as_ref().is_some_and(|codes| {
        let is_listed = codes.values.iter().flatten().any(|code| *code == exit_code);
        is_listed == (codes.operator == "In")
    })
}
