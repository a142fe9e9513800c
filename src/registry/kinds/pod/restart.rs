//! Validation of a container's `restartPolicy` and `restartPolicyRules`.

use super::spec::{maybe_one_of, text};
use k8s_openapi::api::core::v1::Container;
use raftsman_apimachinery::status::Cause;

const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;

pub fn validate(container: &Container, path: &str) -> Vec<Cause> {
    let at = format!("{path}.restartPolicy");
    let rules = container.restart_policy_rules.as_deref().unwrap_or_default();
    let mut causes = maybe_one_of(&at, &container.restart_policy, &["Always", "OnFailure", "Never"]);
    if text(&container.restart_policy).is_empty() && !rules.is_empty() {
        causes.push(Cause::required(at, "must specify restartPolicy when restart rules are used"));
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
