//! Job validation.
//!
//! Mirrors Kubernetes' `pkg/apis/batch/validation/validation.go`.

use super::{NAME_LABELS, UID_LABELS, limits, policies};
use crate::kinds::template::{label_selector, nonnegative, validate_pod_template};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use serde_json::json;
use std::collections::BTreeMap;

/// Upstream's `maxParallelismForIndexedJob`.
const MAX_INDEXED_PARALLELISM: i32 = 100_000;

pub(super) fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

pub(super) fn job(job: &Job) -> Vec<Cause> {
    let Some(spec) = &job.spec else {
        return vec![Cause::required("spec.template", "")];
    };
    let mut causes = validate_selector(job, spec);
    causes.extend(self::spec(spec));
    if is_indexed(spec) {
        causes.extend(validate_pod_hostname(job, spec));
    }
    causes
}

/// `None` if the selector is malformed.
fn parse_selector(selector: &LabelSelector) -> Option<Selector> {
    Selector::from_label_selector(selector).ok().filter(|_| label_selector(selector, "").is_empty())
}

/// Validates a Job spec, also as part of a CronJob's template.
pub(in crate::kinds) fn spec(spec: &JobSpec) -> Vec<Cause> {
    let mut causes = nonnegative("spec.parallelism", spec.parallelism);
    causes.extend(nonnegative("spec.completions", spec.completions));
    causes.extend(nonnegative("spec.backoffLimit", spec.backoff_limit));
    causes.extend(nonnegative("spec.ttlSecondsAfterFinished", spec.ttl_seconds_after_finished));
    causes.extend(nonnegative("spec.backoffLimitPerIndex", spec.backoff_limit_per_index));
    causes.extend(nonnegative("spec.maxFailedIndexes", spec.max_failed_indexes));
    if let Some(deadline) = spec.active_deadline_seconds.filter(|deadline| *deadline < 0) {
        causes.push(Cause::invalid("spec.activeDeadlineSeconds", deadline, "must be greater than or equal to 0"));
    }

    causes.extend(validate_completion_mode(spec));
    causes.extend(limits::validate(spec));
    causes.extend(policies::validate_failure_policy(spec));
    causes.extend(policies::validate_success_policy(spec));
    causes.extend(policies::validate_replacement_policy(spec));
    causes.extend(validate_template(spec));

    causes
}

fn validate_template(spec: &JobSpec) -> Vec<Cause> {
    let selector = spec.selector.as_ref().and_then(parse_selector);
    let mut causes = validate_pod_template(&spec.template, selector.as_ref());
    let policy = spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()).unwrap_or("");
    if matches!(policy, "" | "Always") {
        let detail = "valid values: \"OnFailure\", \"Never\"";
        causes.push(Cause::required("spec.template.spec.restartPolicy", detail));
    }
    causes
}

/// Requires a selector, which must be the generated one unless `manualSelector` is set.
fn validate_selector(job: &Job, spec: &JobSpec) -> Vec<Cause> {
    let labels = spec.template.metadata.as_ref().and_then(|metadata| metadata.labels.clone()).unwrap_or_default();
    let Some(selector) = &spec.selector else {
        let detail = "`selector` does not match template `labels`";
        return vec![
            Cause::required("spec.selector", ""),
            Cause::invalid("spec.template.metadata.labels", json!(labels), detail),
        ];
    };

    let mut causes = label_selector(selector, "spec.selector");
    if spec.manual_selector == Some(true) {
        return causes;
    }

    let uid = job.metadata.uid.as_deref().unwrap_or("");
    let name = job.metadata.name.as_deref().unwrap_or("");

    let uid_labels = UID_LABELS.iter().map(|key| (*key, uid));
    let name_labels = NAME_LABELS.iter().map(|key| (*key, name));
    let generated: BTreeMap<&str, &str> = uid_labels.chain(name_labels).collect();
    if parse_selector(selector).is_some_and(|parsed| !parsed.matches(|key| generated.get(key).copied())) {
        causes.push(Cause::invalid("spec.selector", json!(selector), "`selector` not auto-generated"));
    }

    for (key, value) in generated {
        if labels.get(key).map(String::as_str) != Some(value) {
            let detail = format!("must be '{value}'");
            let actual = labels.get(key).cloned().unwrap_or_default();
            causes.push(Cause::invalid(format!("spec.template.metadata.labels[{key}]"), actual, detail));
        }
    }

    causes
}

fn validate_completion_mode(spec: &JobSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mode = spec.completion_mode.as_deref().unwrap_or("");
    if !matches!(mode, "NonIndexed" | "Indexed") {
        causes.push(Cause::not_supported("spec.completionMode", mode, &["Indexed", "NonIndexed"]));
    }

    if is_indexed(spec) {
        if spec.completions.is_none() {
            causes.push(Cause::required("spec.completions", "when completion mode is Indexed"));
        }

        let detail = format!("must be less than or equal to {MAX_INDEXED_PARALLELISM} when completion mode is Indexed");
        if let Some(parallelism) = spec.parallelism.filter(|number| *number > MAX_INDEXED_PARALLELISM) {
            causes.push(Cause::invalid("spec.parallelism", parallelism, &detail));
        }
        if let Some(max_failed) = spec.max_failed_indexes.filter(|max_failed| *max_failed > MAX_INDEXED_PARALLELISM) {
            causes.push(Cause::invalid("spec.maxFailedIndexes", max_failed, &detail));
        }

        if let Some((max_failed, completions)) = spec.max_failed_indexes.zip(spec.completions)
            && max_failed > completions
        {
            let detail = "must be less than or equal to completions";
            causes.push(Cause::invalid("spec.maxFailedIndexes", max_failed, detail));
        }
    } else if mode == "NonIndexed" {
        for (field, value) in
            [("backoffLimitPerIndex", spec.backoff_limit_per_index), ("maxFailedIndexes", spec.max_failed_indexes)]
        {
            if let Some(value) = value {
                causes.push(Cause::invalid(format!("spec.{field}"), value, "requires indexed completion mode"));
            }
        }
    }

    if spec.max_failed_indexes.is_some() && spec.backoff_limit_per_index.is_none() {
        causes.push(Cause::required("spec.backoffLimitPerIndex", "when maxFailedIndexes is specified"));
    }

    causes
}

/// Checks that the host name of the pod with the highest index is a valid DNS label.
fn validate_pod_hostname(job: &Job, spec: &JobSpec) -> Vec<Cause> {
    let (Some(name), Some(last)) = (job.metadata.name.as_deref(), spec.completions.filter(|count| *count > 0)) else {
        return Vec::new();
    };
    let host = format!("{name}-{}", last - 1);
    let errors = format::dns_label(&host);
    let errors =
        errors.into_iter().map(|error| format!("will not able to create pod with invalid DNS label {host}: {error}"));
    invalid_each("metadata.name", name, errors.collect())
}
