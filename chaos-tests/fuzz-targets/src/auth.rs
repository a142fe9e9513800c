//! RBAC rules, as the escalation check reads them.

#[path = "../../../src/apiserver/auth/rbac/coverage.rs"]
mod coverage;
#[path = "../../../src/apiserver/auth/rbac/rule.rs"]
mod rule;

use crate::limits::{Limit, PARSE};
use k8s_openapi::api::rbac::v1::PolicyRule;
use rule::Rule;

/// The fields of a request that rules look at.
struct Attributes {
    verb: String,
    group: String,
    resource: String,
    name: String,
    path: String,
}

/// Two lists of rules in JSON: those to be granted, and those held. Says whether the second covers the first.
pub fn rbac(data: &[u8]) -> bool {
    let Ok(lists) = serde_json::from_slice::<[Vec<PolicyRule>; 2]>(data) else { return false };
    let [wanted, held] = lists.map(|rules| rules.into_iter().map(Rule::from).collect::<Vec<_>>());
    let missing = Limit::of(PARSE, data.len()).check("the escalation check", || coverage::uncovered(&wanted, &held));
    assert!(coverage::uncovered(&wanted, &wanted).unwrap_or_default().iter().all(|rule| !rule.urls.is_empty()));
    missing.is_ok_and(|missing| missing.is_empty())
}
