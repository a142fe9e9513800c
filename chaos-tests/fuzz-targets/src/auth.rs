//! Fuzz target for the RBAC privilege escalation check.

use crate::limits::{Limit, PARSE};
use k8s_openapi::api::rbac::v1::PolicyRule;
use raftsman_apiserver::fuzzing::Rules;

/// Takes two JSON lists of rules: those to be granted, and those held. Returns whether the second covers the first.
pub fn rbac(data: &[u8]) -> bool {
    let Ok(lists) = serde_json::from_slice::<[Vec<PolicyRule>; 2]>(data) else { return false };
    let [wanted, held] = lists.map(Rules::from);
    let missing = Limit::new(PARSE, data.len()).check("the escalation check", || wanted.uncovered_by(&held));
    assert!(wanted.uncovered_by(&wanted).is_none_or(|missing| missing.all_name_urls()));
    missing.is_some_and(|missing| missing.is_empty())
}
