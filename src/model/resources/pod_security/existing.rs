//! Warnings about existing pods when a namespace's enforce level is tightened.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/pod-security-admission/admission/admission.go`.

use super::{LevelVersion, violations};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const MAX_PODS_CHECKED: usize = 3000;

/// Returns warnings for the pods of a namespace. Each pod is given as its name, its controller's UID and a function
/// that decodes it.
pub fn check_existing_pods<'a, R: FnOnce() -> Option<Value>>(
    namespace: &str,
    standard: LevelVersion,
    pods: impl Iterator<Item = (&'a str, Option<&'a str>, R)>,
) -> Vec<String> {
    // Check one pod per controller first, because its siblings are similar.
    let mut first = Vec::new();
    let mut siblings = Vec::new();
    let mut seen = BTreeSet::new();
    for pod in pods {
        let is_sibling = pod.1.is_some_and(|controller| !seen.insert(controller));
        if is_sibling { siblings.push(pod) } else { first.push(pod) }
    }
    let total = first.len() + siblings.len();

    let mut pods_by_reasons: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (name, _, read) in first.into_iter().chain(siblings).take(MAX_PODS_CHECKED) {
        let violations = read().map(|pod| violations(standard, &pod)).unwrap_or_default();
        if !violations.is_empty() {
            pods_by_reasons.entry(violations.reasons()).or_default().push(name);
        }
    }

    let mut warnings = Vec::new();
    if total > MAX_PODS_CHECKED {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {MAX_PODS_CHECKED} of {total} existing pods"
        ));
    }
    if !pods_by_reasons.is_empty() {
        warnings.push(format!(
            "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{standard}\""
        ));
    }

    let mut lines: Vec<String> = pods_by_reasons
        .into_iter()
        .map(|(reasons, pods)| {
            let name = pods.iter().min().copied().unwrap_or("");
            match pods.len() {
                1 => format!("{name}: {reasons}"),
                2 => format!("{name} (and 1 other pod): {reasons}"),
                more => format!("{name} (and {} other pods): {reasons}", more - 1),
            }
        })
        .collect();
    lines.sort();
    warnings.extend(lines);

    warnings
}
