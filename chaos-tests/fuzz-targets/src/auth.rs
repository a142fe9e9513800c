//! Fuzz target for the RBAC privilege escalation check.

#[path = "../../../src/apiserver/auth/rbac/coverage.rs"]
mod coverage;
#[path = "../../../src/apiserver/auth/rbac/rule.rs"]
mod rule;

use crate::limits::{Limit, PARSE};
use k8s_openapi::api::rbac::v1::PolicyRule;
use rule::Rule;

/// The request attributes that rules match on.
struct Attributes {
    verb: String,
    group: String,
    resource: String,
    name: String,
    path: String,
}

/// Takes two JSON lists of rules: those to be granted, and those held. Returns whether the second covers the first.
pub fn rbac(data: &[u8]) -> bool {
    let Ok(lists) = serde_json::from_slice::<[Vec<PolicyRule>; 2]>(data) else { return false };
    let [wanted, held] = lists.map(|rules| rules.into_iter().map(Rule::from).collect::<Vec<_>>());
    let missing = Limit::new(PARSE, data.len()).check("the escalation check", || coverage::uncovered(&wanted, &held));
    assert!(coverage::uncovered(&wanted, &wanted).unwrap_or_default().iter().all(|rule| !rule.urls.is_empty()));
    missing.is_ok_and(|missing| missing.is_empty())
}
