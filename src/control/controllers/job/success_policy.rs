//! Evaluates `successPolicy` (KEP-3998).
//!
//! Mirrors Kubernetes' `pkg/controller/job/success_policy.go`.

use k8s_openapi::api::batch::v1::JobSpec;
use raftsman_api::indexes::IndexSet;

/// The message for the first rule that the completed indexes satisfy.
pub(super) fn matching_rule(spec: &JobSpec, completed: &IndexSet) -> Option<String> {
    let completions = u32::try_from(spec.completions.unwrap_or(0)).unwrap_or(0);
    let policy = spec.success_policy.as_ref().filter(|_| !completed.is_empty())?;

    let met = policy.rules.iter().position(|rule| {
        let required = rule.succeeded_count.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        match &rule.succeeded_indexes {
            None => required.is_some_and(|required| completed.len() >= required.max(1)),
            Some(text) => {
                let indexes = IndexSet::parse_lenient(text, completions);
                !indexes.is_empty()
                    && !completed.is_empty()
                    && completed.intersection_len(&indexes) >= required.unwrap_or(indexes.len())
            }
        }
    });

    met.map(|index| format!("Matched rules at index {index}"))
}
