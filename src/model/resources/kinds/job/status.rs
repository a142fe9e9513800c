//! Validation of Job status updates. Whichever controller writes the status (see `spec.managedBy`), clients rely on a
//! finished Job staying finished and on counters never decreasing. Only fields that the update changes are checked.
//!
//! Mirrors Kubernetes' `pkg/apis/batch/validation/validation.go`.

use super::indexes::{first_shared_index, parse_ranges};
use super::validate::is_indexed;
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use raftsman_apimachinery::status::Cause;
use serde_json::json;

/// Conditions that cannot be reverted once true.
const TERMINAL: &[&str] = &["Failed", "Complete", "FailureTarget", "SuccessCriteriaMet"];
/// Conditions that contradict each other.
const EXCLUSIVE: &[(&str, &str)] = &[
    ("Complete", "Failed"),
    ("Complete", "FailureTarget"),
    ("SuccessCriteriaMet", "Failed"),
    ("SuccessCriteriaMet", "FailureTarget"),
];

pub(super) fn has_condition(status: &JobStatus, kind: &str) -> bool {
    has_condition_with(status, kind, "True")
}

fn has_condition_with(status: &JobStatus, kind: &str, value: &str) -> bool {
    status.conditions.iter().flatten().any(|condition| condition.type_ == kind && condition.status == value)
}

fn is_finished(status: &JobStatus) -> bool {
    has_condition(status, "Complete") || has_condition(status, "Failed")
}

fn invalid_conditions(detail: String) -> Cause {
    let message = format!("Invalid value: {detail}");
    Cause { reason: "FieldValueInvalid".to_owned(), message, field: "status.conditions".to_owned() }
}

pub(super) fn validate(new: &Job, old: &Job) -> Vec<Cause> {
    let (Some(spec), Some(status)) = (&new.spec, &new.status) else {
        return Vec::new();
    };
    let old_status = old.status.clone().unwrap_or_default();
    let mut causes = validate_counters(spec, status, &old_status);
    causes.extend(validate_terminal_state(spec, status, &old_status));
    causes.extend(validate_times(spec, status, &old_status));
    causes.extend(validate_indexes(spec, status, &old_status));
    causes
}

fn validate_counters(spec: &JobSpec, new: &JobStatus, old: &JobStatus) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, count) in [
        ("active", new.active),
        ("succeeded", new.succeeded),
        ("failed", new.failed),
        ("ready", new.ready),
        ("terminating", new.terminating),
    ] {
        if let Some(count) = count.filter(|count| *count < 0) {
            causes.push(Cause::invalid(format!("status.{field}"), count, "must be greater than or equal to 0"));
        }
    }

    let count = |number: Option<i32>| number.unwrap_or(0);
    if count(new.failed) < count(old.failed) {
        causes.push(Cause::invalid("status.failed", count(new.failed), "cannot decrease the failed counter"));
    }

    // An elastic Indexed Job drops the indexes beyond `completions` when it is scaled down.
    let elastic = is_indexed(spec) && spec.completions == spec.parallelism;
    if count(new.succeeded) < count(old.succeeded) && !elastic {
        causes.push(Cause::invalid("status.succeeded", count(new.succeeded), "cannot decrease the succeeded counter"));
    }

    if new.ready > Some(count(new.active)) && (new.ready, new.active) != (old.ready, old.active) {
        causes.push(Cause::invalid("status.ready", count(new.ready), "cannot set more ready pods than active"));
    }

    if let Some(uncounted) = &new.uncounted_terminated_pods {
        let mut seen = std::collections::BTreeSet::new();
        for (field, list) in [("succeeded", &uncounted.succeeded), ("failed", &uncounted.failed)] {
            for (at, uid) in list.iter().flatten().enumerate() {
                let path = format!("status.uncountedTerminatedPods.{field}[{at}]");
                if uid.is_empty() {
                    causes.push(Cause::invalid(path, uid.as_str(), "must not be empty"));
                } else if !seen.insert(uid) {
                    causes.push(Cause::duplicate(path, uid.as_str()));
                }
            }
        }
    }

    causes
}

/// Validates the terminal conditions and the status of a finished Job.
fn validate_terminal_state(spec: &JobSpec, new: &JobStatus, old: &JobStatus) -> Vec<Cause> {
    let mut causes = Vec::new();
    for kind in TERMINAL.iter().filter(|kind| has_condition(old, kind) && !has_condition(new, kind)) {
        causes.push(invalid_conditions(format!("cannot disable the terminal {kind}=True condition")));
    }

    let changed = |kind: &str| has_condition(new, kind) != has_condition(old, kind);
    for (kind, other) in EXCLUSIVE {
        if has_condition(new, kind) && has_condition(new, other) && (changed(kind) || changed(other)) {
            causes.push(invalid_conditions(format!("cannot set {kind}=True and {other}=true conditions")));
        }
    }

    if !is_finished(new) {
        return causes;
    }

    let just_finished = !is_finished(old);
    for (end, prerequisite) in [("Complete", "SuccessCriteriaMet"), ("Failed", "FailureTarget")] {
        if has_condition(new, end) && changed(end) && !has_condition(new, prerequisite) {
            causes.push(invalid_conditions(format!(
                "cannot set {end}=True condition without the {prerequisite}=true condition"
            )));
        }
    }

    for (field, count, old_count) in
        [("active", new.active, old.active), ("terminating", new.terminating, old.terminating)]
    {
        if let Some(count) = count.filter(|count| *count > 0 && (just_finished || Some(*count) != old_count)) {
            let detail = format!("{field}>0 is invalid for finished job");
            causes.push(Cause::invalid(format!("status.{field}"), count, detail));
        }
    }

    let never_starts = spec.suspend == Some(true) && spec.completions == Some(0);
    if new.start_time.is_none() && !never_starts && (just_finished || old.start_time.is_some()) {
        causes.push(Cause::required("status.startTime", "startTime is required for finished job"));
    }

    let uncounted = new
        .uncounted_terminated_pods
        .as_ref()
        .filter(|uncounted| uncounted.succeeded.iter().chain(&uncounted.failed).any(|list| !list.is_empty()));
    if let Some(uncounted) =
        uncounted.filter(|_| just_finished || new.uncounted_terminated_pods != old.uncounted_terminated_pods)
    {
        let detail = "uncountedTerminatedPods needs to be empty for finished job";
        causes.push(Cause::invalid("status.uncountedTerminatedPods", json!(uncounted), detail));
    }

    causes
}

fn validate_times(spec: &JobSpec, new: &JobStatus, old: &JobStatus) -> Vec<Cause> {
    let mut causes = Vec::new();
    let started = &new.start_time;
    let ended = &new.completion_time;

    // Resuming a Job resets its start time.
    let is_resumed = has_condition(old, "Suspended") && has_condition_with(new, "Suspended", "False");
    let may_restart = spec.suspend == Some(true) || is_resumed;
    if old.start_time.is_some() && *started != old.start_time && !may_restart {
        let detail = match started {
            None => "startTime cannot be removed for unsuspended job",
            Some(_) => "startTime cannot be updated for unsuspended job",
        };
        causes.push(Cause::required("status.startTime", detail));
    }

    if old.completion_time.is_some() && *ended != old.completion_time {
        causes.push(Cause::invalid("status.completionTime", json!(ended), "completionTime cannot be mutated"));
    }

    let complete = has_condition(new, "Complete");
    if complete != has_condition(old, "Complete") || *ended != old.completion_time {
        match ended {
            Some(time) if !complete => {
                let detail = "cannot set completionTime when there is no Complete=True condition";
                causes.push(Cause::invalid("status.completionTime", json!(time), detail));
            }
            None if complete => {
                let detail = "completionTime is required for Complete jobs";
                causes.push(Cause::required("status.completionTime", detail));
            }
            _ => {}
        }
    }

    if let (Some(start), Some(end)) = (started, ended)
        && end < start
        && (*started != old.start_time || *ended != old.completion_time)
    {
        let detail = "completionTime cannot be set before startTime";
        causes.push(Cause::invalid("status.completionTime", json!(end), detail));
    }

    causes
}

fn validate_indexes(spec: &JobSpec, new: &JobStatus, old: &JobStatus) -> Vec<Cause> {
    let mut causes = Vec::new();

    let text = |indexes: &Option<String>| indexes.clone().unwrap_or_default();
    let completed = text(&new.completed_indexes);
    let failed = text(&new.failed_indexes);
    let completed_changed = completed != text(&old.completed_indexes);
    let failed_changed = new.failed_indexes != old.failed_indexes;

    let mut reject = |field: &str, value: &str, detail: String| {
        causes.push(Cause::invalid(format!("status.{field}"), value, detail));
    };

    let limit = spec.completions.unwrap_or(i32::MAX);
    let completed_ranges = parse_ranges(&completed, limit);
    let failed_ranges = parse_ranges(&failed, limit);

    if completed_changed {
        if !completed.is_empty() && !is_indexed(spec) {
            let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
            reject("completedIndexes", &completed, detail.to_owned());
        } else if let Err(error) = &completed_ranges {
            reject("completedIndexes", &completed, format!("error parsing completedIndexes: {error}"));
        }
    }

    if failed_changed {
        if new.failed_indexes.is_some() && spec.backoff_limit_per_index.is_none() {
            let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            reject("failedIndexes", &failed, detail.to_owned());
        } else if let Err(error) = &failed_ranges {
            reject("failedIndexes", &failed, format!("error parsing failedIndexes: {error}"));
        }
    }

    if let (true, Ok(completed), Ok(failed_list)) =
        (completed_changed || failed_changed, &completed_ranges, &failed_ranges)
        && let Some(index) = first_shared_index(completed, failed_list)
    {
        reject("failedIndexes", &failed, format!("failedIndexes and completedIndexes overlap at index: {index}"));
    }

    causes
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn job(spec: Value, status: Value) -> Job {
        let mut job = json!({ "spec": { "template": {} }, "status": status });
        spec.as_object().unwrap().iter().for_each(|(name, value)| job["spec"][name] = value.clone());
        serde_json::from_value(job).unwrap()
    }

    fn with_conditions(mut status: Value, kinds: &[&str]) -> Value {
        let conditions: Vec<Value> = kinds.iter().map(|kind| json!({ "type": kind, "status": "True" })).collect();
        status["conditions"] = conditions.into();
        status
    }

    #[test]
    fn enforces_status_invariants() {
        let start = "2026-01-01T00:00:00Z";
        let end = "2026-01-01T00:01:00Z";
        let success = ["SuccessCriteriaMet", "Complete"];
        let failure = ["FailureTarget", "Failed"];
        let done = with_conditions(json!({ "startTime": start, "completionTime": end, "succeeded": 1 }), &success);

        let indexed =
            json!({ "completionMode": "Indexed", "completions": 5, "parallelism": 2, "backoffLimitPerIndex": 1 });
        let elastic = json!({ "completionMode": "Indexed", "completions": 2, "parallelism": 2 });
        let plain = json!({});
        let suspended = with_conditions(json!({ "startTime": start }), &["Suspended"]);
        let resumed = json!({ "startTime": end, "conditions": [{ "type": "Suspended", "status": "False" }] });

        for (spec, old, new, expected) in [
            (&plain, json!({}), done.clone(), ""),
            (&plain, json!({}), with_conditions(json!({ "startTime": start, "failed": 1 }), &failure), ""),
            (&plain, json!({ "failed": 2 }), json!({ "failed": 1 }), "cannot decrease the failed counter"),
            (&plain, json!({ "succeeded": 2 }), json!({}), "cannot decrease the succeeded counter"),
            (&elastic, json!({ "succeeded": 2 }), json!({ "succeeded": 1 }), ""),
            (&plain, json!({}), json!({ "active": -1 }), "must be greater than or equal to 0"),
            (&plain, json!({}), json!({ "active": 1, "ready": 2 }), "more ready pods than active"),
            (
                &plain,
                done.clone(),
                json!({ "startTime": start, "succeeded": 1 }),
                "cannot disable the terminal Complete=True",
            ),
            (
                &plain,
                json!({}),
                with_conditions(done.clone(), &["SuccessCriteriaMet", "Complete", "Failed"]),
                "Complete=True and Failed=true",
            ),
            (
                &plain,
                json!({}),
                with_conditions(json!({}), &["SuccessCriteriaMet", "FailureTarget"]),
                "SuccessCriteriaMet=True and FailureTarget",
            ),
            (
                &plain,
                json!({}),
                with_conditions(done.clone(), &["Complete"]),
                "without the SuccessCriteriaMet=true condition",
            ),
            (&plain, json!({}), with_conditions(json!({ "startTime": start }), &success), "completionTime is required"),
            (
                &plain,
                json!({}),
                with_conditions(json!({ "completionTime": end }), &success),
                "startTime is required for finished job",
            ),
            (&plain, json!({}), json!({ "completionTime": end }), "no Complete=True condition"),
            (
                &plain,
                json!({}),
                with_conditions(json!({ "startTime": end, "completionTime": start }), &success),
                "before startTime",
            ),
            (&plain, json!({ "startTime": start }), json!({ "startTime": end }), "cannot be updated for unsuspended"),
            (&json!({ "suspend": true }), json!({ "startTime": start }), json!({}), ""),
            (&plain, suspended.clone(), resumed, ""),
            (&plain, suspended, json!({ "startTime": end }), "cannot be updated for unsuspended"),
            (
                &plain,
                json!({}),
                with_conditions(json!({ "startTime": start, "active": 1 }), &failure),
                "active>0 is invalid for finished job",
            ),
            (
                &plain,
                json!({}),
                with_conditions(
                    json!({ "startTime": start, "uncountedTerminatedPods": { "failed": ["u"] } }),
                    &failure,
                ),
                "needs to be empty for finished job",
            ),
            (
                &plain,
                json!({}),
                json!({ "uncountedTerminatedPods": { "failed": ["u"], "succeeded": ["u"] } }),
                "Duplicate value",
            ),
            (&plain, json!({}), json!({ "completedIndexes": "1" }), "non-indexed completion mode"),
            (&indexed, json!({}), json!({ "completedIndexes": "0,2-3", "failedIndexes": "1" }), ""),
            (&indexed, json!({}), json!({ "completedIndexes": "0,2-5" }), "invalid index"),
            (&indexed, json!({}), json!({ "completedIndexes": "2,1" }), "non-increasing order"),
            (&indexed, json!({}), json!({ "completedIndexes": "0-2", "failedIndexes": "2" }), "overlap at index: 2"),
            (&elastic, json!({}), json!({ "failedIndexes": "1" }), "when backoffLimitPerIndex is null"),
        ] {
            let causes = validate(&job(spec.clone(), new.clone()), &job(spec.clone(), old));
            let messages: Vec<_> = causes.iter().map(|cause| cause.message.as_str()).collect();

            let matched = if expected.is_empty() {
                messages.is_empty()
            } else {
                messages.iter().any(|message| message.contains(expected))
            };
            assert!(matched, "{new}: expected {expected:?}, got {messages:?}");
        }
    }

    #[test]
    fn existing_violations_do_not_block_other_changes() {
        let invalid = with_conditions(json!({ "active": 2 }), &["Complete", "Failed"]);
        let mut updated = invalid.clone();
        updated["failed"] = 1.into();
        assert!(validate(&job(json!({}), updated), &job(json!({}), invalid)).is_empty());
    }
}
