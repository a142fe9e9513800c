//! `batch/v1 CronJob`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/batch/cronjob/strategy.go`
//! - defaults: `pkg/apis/batch/v1/defaults.go`
//! - validation: `pkg/apis/batch/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, ContainerCells, NAME, integer, or_none, text, wide};
use crate::kinds::template::{name_warning, nonnegative};
use crate::kinds::{job, pod, workload};
use jiff::tz::TimeZone;
use k8s_openapi::api::batch::v1 as batch;
use raftsman_api::cron::{self, Schedule};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::duration;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, at_mut, set, set_default};
use serde_json::{Value, json};

pub struct CronJob;

/// Leaves room for the 11-character suffix in the names of its Jobs.
const MAX_NAME_LEN: usize = 52;
/// Path of the pod spec in the job template.
const POD_SPEC_PATH: &str = "spec.jobTemplate.spec.template.spec";

impl Kind for CronJob {
    type Object = batch::CronJob;

    const INFO: KindInfo = KindInfo {
        group: "batch",
        version: "v1",
        kind: "CronJob",
        plural: "cronjobs",
        singular: "cronjob",
        short_names: &["cj"],
        categories: &["all"],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Schedule", "The schedule in Cron format, see https://en.wikipedia.org/wiki/Cron."),
        text(
            "Timezone",
            "The time zone name for the given schedule, see https://en.wikipedia.org/wiki/List_of_tz_database_time_zones.",
        ),
        Column {
            name: "Suspend",
            kind: "boolean",
            format: "",
            priority: 0,
            description: "This flag tells the controller to suspend subsequent executions, it does not apply to already started executions.  Defaults to false.",
        },
        integer("Active", "A list of pointers to currently running jobs."),
        text("Last Schedule", "Information when was the last time the job was successfully scheduled."),
        AGE,
        wide("Containers", "Names of each container in the template."),
        wide("Images", "Images referenced by each container in the template."),
        wide("Selector", "A label query over pods that should match the pod count."),
    ];

    fn default(object: &mut Value) {
        if object.text("spec.concurrencyPolicy").is_empty() {
            set(object, "spec.concurrencyPolicy", "Allow");
        }

        set_default(object, "spec.suspend", false);
        set_default(object, "spec.successfulJobsHistoryLimit", 3);
        set_default(object, "spec.failedJobsHistoryLimit", 1);
        job::default_policies(object, "spec.jobTemplate.spec");

        for template in ["spec.jobTemplate", "spec.jobTemplate.spec.template"] {
            if object.has(template) {
                set_default(object, &format!("{template}.metadata"), json!({}));
            }
        }

        if let Some(spec) = at_mut(object, POD_SPEC_PATH) {
            pod::default_spec(spec);
        }
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn validate(object: &batch::CronJob) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = validate_schedule(&spec.schedule);
        if let Some(deadline) = spec.starting_deadline_seconds.filter(|deadline| *deadline < 0) {
            let detail = "must be greater than or equal to 0";
            causes.push(Cause::invalid("spec.startingDeadlineSeconds", deadline, detail));
        }
        causes.extend(spec.time_zone.as_deref().map(validate_time_zone).unwrap_or_default());

        let policy = spec.concurrency_policy.as_deref().unwrap_or("");
        if !matches!(policy, "Allow" | "Forbid" | "Replace") {
            causes.push(Cause::not_supported("spec.concurrencyPolicy", policy, &["Allow", "Forbid", "Replace"]));
        }

        causes.extend(validate_job_template(spec.job_template.spec.clone().unwrap_or_default()));
        causes.extend(nonnegative("spec.successfulJobsHistoryLimit", spec.successful_jobs_history_limit));
        causes.extend(nonnegative("spec.failedJobsHistoryLimit", spec.failed_jobs_history_limit));

        let name = object.metadata.name.as_deref().unwrap_or("");
        if name.len() > MAX_NAME_LEN {
            causes.push(Cause::invalid("metadata.name", name, "must be no more than 52 characters"));
        }

        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = Vec::from_iter(name_warning(object, "Pod names and hostnames"));
        warnings.extend(job::size_warning(object, "spec.jobTemplate.spec"));

        let template = object.at("spec.jobTemplate.spec.template");
        warnings.extend(pod::annotation_warnings(template, "spec.jobTemplate.spec.template.metadata"));
        warnings.extend(pod::spec_warnings(object.at(POD_SPEC_PATH), POD_SPEC_PATH));

        warnings
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        if workload::has_new_generation(object, old) { Self::warnings(object) } else { Vec::new() }
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let ContainerCells { names, images } = columns::containers(object.at(POD_SPEC_PATH));
        let last = match object.text("status.lastScheduleTime") {
            "" => columns::NONE.into(),
            last => duration::age(last, now),
        };

        vec![
            columns::name(object),
            object.text("spec.schedule").into(),
            or_none(object.text("spec.timeZone")),
            match object.at("spec.suspend").as_bool() {
                Some(true) => "True",
                Some(false) => "False",
                None => "<unset>",
            }
            .into(),
            object.list("status.active").len().into(),
            last.into(),
            columns::age(object, now),
            names,
            images,
            Selector::format_json(object.at("spec.jobTemplate.spec.selector")).into(),
        ]
    }
}

fn validate_schedule(text: &str) -> Vec<Cause> {
    let path = "spec.schedule";
    if text.is_empty() {
        return vec![Cause::required(path, "")];
    }
    if text.contains("TZ") {
        let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        return vec![Cause::invalid(path, text, detail)];
    }
    invalid_each(path, text, Schedule::parse(text, TimeZone::UTC).err().into_iter().collect())
}

fn validate_time_zone(name: &str) -> Vec<Cause> {
    let detail = if name.is_empty() {
        "timeZone must be nil or non-empty string".to_owned()
    } else if name.eq_ignore_ascii_case("local") {
        "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".to_owned()
    } else if cron::zone(name).is_none() {
        format!("unknown time zone {name}")
    } else {
        return Vec::new();
    };
    vec![Cause::invalid("spec.timeZone", name, detail)]
}

/// Validates the job template. A Job gets its selector and the Job defaults only when it is created.
fn validate_job_template(mut spec: batch::JobSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(selector) = spec.selector.take() {
        causes.push(Cause::invalid("spec.selector", json!(selector), "`selector` will be auto-generated"));
    }
    if spec.manual_selector == Some(true) {
        causes.push(Cause::not_supported("spec.manualSelector", "true", &["nil", "false"]));
    }

    spec.completion_mode.get_or_insert_with(|| "NonIndexed".to_owned());
    let replacement = if spec.pod_failure_policy.is_some() { "Failed" } else { "TerminatingOrFailed" };
    spec.pod_replacement_policy.get_or_insert_with(|| replacement.to_owned());

    let mut all = job::validate_spec(&spec);
    all.append(&mut causes);
    for cause in &mut all {
        cause.field = format!("spec.jobTemplate.{}", cause.field);
    }

    all
}
