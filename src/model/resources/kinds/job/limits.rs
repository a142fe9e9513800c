//! Limits on the sizes in a Job spec.
//!
//! Mirrors Kubernetes' `pkg/apis/batch/validation/validation.go`.

use super::indexes::parse_ranges;
use super::validate::is_indexed;
use crate::kinds::ingress_class::validate_domain_prefixed_path;
use k8s_openapi::api::batch::v1::JobSpec;
use raftsman_api::indexes::IndexSet;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;

const MAX_MANAGED_BY_LEN: usize = 63;
const MAX_SUCCEEDED_INDEXES_LEN: usize = 64 * 1024;

/// Above this many completions, the lists of indexes in the status could outgrow the object.
const MANY_COMPLETIONS: i32 = 100_000;
/// The limit on `parallelism` and `maxFailedIndexes` that then keeps those lists short.
const LIMIT_FOR_MANY_COMPLETIONS: i32 = 10_000;

pub(super) fn validate(spec: &JobSpec) -> Vec<Cause> {
    let mut causes = Vec::new();

    if let Some(managed_by) = &spec.managed_by {
        causes.extend(validate_domain_prefixed_path(managed_by, "spec.managedBy"));
        if managed_by.len() > MAX_MANAGED_BY_LEN {
            causes.push(Cause::too_long("spec.managedBy", MAX_MANAGED_BY_LEN));
        }
    }

    if is_indexed(spec) {
        causes.extend(validate_many_completions(spec));
        causes.extend(validate_succeeded_indexes(spec));
    }

    causes
}

fn validate_many_completions(spec: &JobSpec) -> Vec<Cause> {
    if spec.completions <= Some(MANY_COMPLETIONS) || spec.backoff_limit_per_index.is_none() {
        return Vec::new();
    }

    let condition = format!("with backoffLimitPerIndex and more than {MANY_COMPLETIONS} completions");
    let mut causes = Vec::new();
    if spec.max_failed_indexes.is_none() {
        causes.push(Cause::required("spec.maxFailedIndexes", &condition));
    }

    for (path, count) in [("spec.parallelism", spec.parallelism), ("spec.maxFailedIndexes", spec.max_failed_indexes)] {
        if count > Some(LIMIT_FOR_MANY_COMPLETIONS) {
            let detail = format!("must be less than or equal to {LIMIT_FOR_MANY_COMPLETIONS} {condition}");
            causes.push(Cause::invalid(path, count, detail));
        }
    }

    causes
}

/// Rejects what the controller's parser accepts and upstream's does not, such as `1-1`.
fn validate_succeeded_indexes(spec: &JobSpec) -> Vec<Cause> {
    let completions = spec.completions.unwrap_or(0);
    let rules = spec.success_policy.iter().flat_map(|policy| &policy.rules);

    let mut causes = Vec::new();
    for (index, rule) in rules.enumerate() {
        let Some(text) = &rule.succeeded_indexes else { continue };
        let path = format!("spec.successPolicy.rules[{index}].succeededIndexes");

        if text.len() > MAX_SUCCEEDED_INDEXES_LEN {
            causes.push(Cause::too_long(&path, MAX_SUCCEEDED_INDEXES_LEN));
        }
        if let Err(error) = parse_ranges(text, completions)
            && IndexSet::parse(text, u32::try_from(completions).unwrap_or(0)).is_ok()
        {
            causes.push(Cause::invalid(path, text.as_str(), format!("error parsing succeededIndexes: {error}")));
        }
    }

    causes
}

/// Warns if the Job spec at `path` has too many indexes to track.
pub(in crate::kinds) fn warning(object: &Value, path: &str) -> Option<String> {
    let spec = object.at(path);
    let is_large = spec.text("completionMode") == "Indexed"
        && spec.int("completions") > Some(MANY_COMPLETIONS.into())
        && spec.int("parallelism") > Some(LIMIT_FOR_MANY_COMPLETIONS.into());

    is_large.then(|| {
        format!(
            "{path}: with more than {MANY_COMPLETIONS} completions and a parallelism above {LIMIT_FOR_MANY_COMPLETIONS}, completedIndexes may become too long to store if many indexes fail"
        )
    })
}
