//! `batch/v1 Job`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/batch/job/strategy.go`
//! - defaults: `pkg/apis/batch/v1/defaults.go`
//! - validation: `pkg/apis/batch/validation/validation.go`

mod indexes;
mod limits;
mod policies;
mod status;
mod update;
mod validate;

pub(super) use limits::warning as size_warning;
pub(super) use validate::spec as validate_spec;

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, ContainerCells, NAME, text, wide};
use crate::kinds::template::{default_template, workload_warnings};
use crate::kinds::workload;
use k8s_openapi::api::batch::v1 as batch;
use raftsman_apimachinery::duration;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::{At, list_mut, remove, set, set_default};
use serde_json::{Map, Value, json};

pub struct Job;

const UID_LABEL: &str = "batch.kubernetes.io/controller-uid";
/// Labels that identify a Job's pods by UID and by name, each in its prefixed and its legacy form.
const UID_LABELS: &[&str] = &[UID_LABEL, "controller-uid"];
const NAME_LABELS: &[&str] = &["batch.kubernetes.io/job-name", "job-name"];

impl Job {
    /// Removes the labels that a new Job inherited from its template, so that [`Kind::prepare_create`] copies them again
    /// together with the generated ones. `sent` is the Job before defaulting.
    ///
    /// Upstream shares one map between the two, unless the Job has labels of its own.
    pub fn remove_inherited_labels(job: &mut Value, sent: &Value) {
        let had_labels = sent.map("metadata.labels").is_some_and(|labels| !labels.is_empty());

        if !had_labels && job.at("metadata.labels") == job.at("spec.template.metadata.labels") {
            remove(job, "metadata.labels");
        }
    }
}

impl Kind for Job {
    type Object = batch::Job;

    const INFO: KindInfo = KindInfo {
        group: "batch",
        version: "v1",
        kind: "Job",
        plural: "jobs",
        singular: "job",
        short_names: &[],
        categories: &["all"],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Status", "Status of the job."),
        text("Completions", "Number of pods which reached phase Succeeded, of those wanted."),
        text("Duration", "Time required to complete the job."),
        AGE,
        wide("Containers", "Names of each container in the template."),
        wide("Images", "Images referenced by each container in the template."),
        wide("Selector", "A label query over pods that should match the pod count."),
    ];

    const ORPHANS_BY_DEFAULT: bool = true;

    const SELECTABLE: &'static [&'static str] = &["status.successful"];

    fn default(object: &mut Value) {
        if !object.has("spec.completions") && !object.has("spec.parallelism") {
            set_default(object, "spec.completions", 1);
        }
        set_default(object, "spec.parallelism", 1);

        let limit = if object.has("spec.backoffLimitPerIndex") { i32::MAX } else { 6 };
        set_default(object, "spec.backoffLimit", limit);
        set_default(object, "spec.completionMode", "NonIndexed");
        set_default(object, "spec.suspend", false);
        set_default(object, "spec.manualSelector", false);

        let replacement = if object.has("spec.podFailurePolicy") { "Failed" } else { "TerminatingOrFailed" };
        set_default(object, "spec.podReplacementPolicy", replacement);

        default_policies(object, "spec");
        default_labels(object);
        default_template(object);
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));

        if !object.flag("spec.manualSelector") {
            generate_selector(object);
        }
        default_labels(object);
    }

    fn validate(object: &batch::Job) -> Vec<Cause> {
        validate::job(object)
    }

    fn validate_update(new: &batch::Job, old: &batch::Job, subresource: Option<Subresource>) -> Vec<Cause> {
        if subresource == Some(Subresource::Status) {
            status::validate(new, old)
        } else {
            update::validate(new, old, subresource)
        }
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = workload_warnings(object);
        warnings.extend(size_warning(object, "spec"));

        warnings
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        if workload::has_new_generation(object, old) { Self::warnings(object) } else { Vec::new() }
    }

    fn field(object: &Value, _path: &'static str) -> String {
        object.int("status.succeeded").unwrap_or(0).to_string()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let ContainerCells { names, images } = columns::containers(object.at("spec.template.spec"));
        vec![
            columns::name(object),
            format_status(object).into(),
            format_completions(object).into(),
            format_duration(object, now).into(),
            columns::age(object, now),
            names,
            images,
            Selector::format_json(object.at("spec.selector")).into(),
        ]
    }
}

/// Applies defaults to the policies of the Job spec at `path`.
pub(super) fn default_policies(object: &mut Value, path: &str) {
    for rule in list_mut(object, &format!("{path}.podFailurePolicy.rules")) {
        for condition in list_mut(rule, "onPodConditions") {
            if condition.text("status").is_empty() {
                set(condition, "status", "True");
            }
        }
    }
}

/// A Job without labels inherits those of its template.
fn default_labels(object: &mut Value) {
    let labels = object.at("spec.template.metadata.labels").clone();
    let non_empty = |labels: &Map<String, Value>| !labels.is_empty();
    if labels.as_object().is_some_and(non_empty) && !object.map("metadata.labels").is_some_and(non_empty) {
        set(object, "metadata.labels", labels);
    }
}

/// Generates the selector and labels that identify the Job's pods (upstream `generateSelector`).
fn generate_selector(object: &mut Value) {
    let uid = meta::uid(object).to_owned();
    let name = meta::name(object).to_owned();

    for (labels, value) in [(UID_LABELS, &uid), (NAME_LABELS, &name)] {
        for label in labels {
            if let Some(all) = raftsman_apimachinery::value::ensure(object, "spec.template.metadata.labels") {
                all.entry(*label).or_insert_with(|| value.as_str().into());
            }
        }
    }

    if let Some(selected) = raftsman_apimachinery::value::ensure(object, "spec.selector.matchLabels") {
        selected.entry(UID_LABEL).or_insert_with(|| uid.as_str().into());
    }
}

fn format_status(object: &Value) -> &'static str {
    let has_condition = |kind: &str| meta::condition_is_true(object, kind);
    if has_condition("Complete") {
        "Complete"
    } else if has_condition("Failed") {
        "Failed"
    } else if meta::is_deleting(object) {
        "Terminating"
    } else if has_condition("Suspended") {
        "Suspended"
    } else if has_condition("FailureTarget") {
        "FailureTarget"
    } else if has_condition("SuccessCriteriaMet") {
        "SuccessCriteriaMet"
    } else {
        "Running"
    }
}

fn format_completions(object: &Value) -> String {
    let succeeded = object.int("status.succeeded").unwrap_or(0);
    let parallelism = object.int("spec.parallelism").unwrap_or(0);
    match object.int("spec.completions") {
        Some(completions) => format!("{succeeded}/{completions}"),
        None if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        None => format!("{succeeded}/1"),
    }
}

fn format_duration(object: &Value, now: &str) -> String {
    let end = match object.text("status.completionTime") {
        "" => now,
        end => end,
    };
    match object.text("status.startTime") {
        "" => String::new(),
        start => time::elapsed(start, end).map(duration::human).unwrap_or_default(),
    }
}
