//! `apps/v1 Deployment`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/apps/deployment/strategy.go`
//! - defaults: `pkg/apis/apps/v1/defaults.go`
//! - validation: `pkg/apis/apps/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, ContainerCells, NAME, text, wide};
use crate::kinds::template::{
    at_most_100_percent, default_template, int_or_percent, is_zero, nonnegative, workload_warnings,
};
use crate::kinds::workload::{self, CountLimits};
use k8s_openapi::api::apps::v1 as apps;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use raftsman_decode::FromValue as _;
use serde_json::{Value, json};

pub struct Deployment;

const COUNT_LIMITS: &CountLimits = &[
    ("updatedReplicas", "replicas"),
    ("readyReplicas", "replicas"),
    ("availableReplicas", "replicas"),
    ("availableReplicas", "readyReplicas"),
];

impl Kind for Deployment {
    type Object = apps::Deployment;

    const INFO: KindInfo = KindInfo {
        group: "apps",
        version: "v1",
        kind: "Deployment",
        plural: "deployments",
        singular: "deployment",
        short_names: &["deploy"],
        categories: &["all"],
        namespaced: true,
        subresources: &[Subresource::Status, Subresource::Scale],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Ready", "Number of the pod with ready state"),
        text(
            "Up-to-date",
            "Total number of non-terminating pods targeted by this deployment that have the desired template spec.",
        ),
        text(
            "Available",
            "Total number of available non-terminating pods (ready for at least minReadySeconds) targeted by this deployment.",
        ),
        AGE,
        wide("Containers", "Names of each container in the template."),
        wide("Images", "Images referenced by each container in the template."),
        wide(
            "Selector",
            "Label selector for pods. Existing ReplicaSets whose pods are selected by this will be the ones affected by this deployment.",
        ),
    ];

    const STATUS_PRESERVED_PATHS: &'static [&'static str] = &["spec", "metadata.labels"];

    fn default(object: &mut Value) {
        set_default(object, "spec.replicas", 1);
        set_default(object, "spec.revisionHistoryLimit", 10);
        set_default(object, "spec.progressDeadlineSeconds", 600);
        if object.text("spec.strategy.type").is_empty() {
            set(object, "spec.strategy.type", "RollingUpdate");
        }
        if object.text("spec.strategy.type") == "RollingUpdate" {
            set_default(object, "spec.strategy.rollingUpdate.maxUnavailable", "25%");
            set_default(object, "spec.strategy.rollingUpdate.maxSurge", "25%");
        }
        default_template(object);
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    /// Annotations are copied to the ReplicaSets, so the controller must observe changes to them.
    fn increments_generation(object: &Value, old: &Value) -> bool {
        ["spec", "metadata.annotations"].iter().any(|path| object.at(path) != old.at(path))
    }

    fn validate(object: &apps::Deployment) -> Vec<Cause> {
        let Some(spec) = &object.spec else {
            return vec![Cause::required("spec.selector", ""), Cause::required("spec.template.spec.containers", "")];
        };

        let mut causes = nonnegative("spec.replicas", spec.replicas);
        causes.extend(workload::validate_selected_template(&spec.selector, &spec.template, "Deployment"));
        causes.extend(spec.strategy.iter().flat_map(validate_strategy));
        causes.extend(nonnegative("spec.minReadySeconds", spec.min_ready_seconds));
        causes.extend(nonnegative("spec.revisionHistoryLimit", spec.revision_history_limit));

        if let Some(deadline) = spec.progress_deadline_seconds {
            causes.extend(nonnegative("spec.progressDeadlineSeconds", Some(deadline)));
            if deadline <= spec.min_ready_seconds.unwrap_or(0) {
                let detail = "must be greater than minReadySeconds";
                causes.push(Cause::invalid("spec.progressDeadlineSeconds", deadline, detail));
            }
        }

        causes
    }

    /// Validation reads only the spec.
    fn is_trivial_update(object: &Value, old: &Value, _: Option<Subresource>) -> bool {
        object.at("spec") == old.at("spec") && apps::Deployment::from_value_without_spec(object).is_ok()
    }

    fn validate_update(new: &apps::Deployment, old: &apps::Deployment, _: Option<Subresource>) -> Vec<Cause> {
        match (&new.spec, &old.spec) {
            (Some(new), Some(old)) => immutable("spec.selector", &new.selector, &old.selector),
            _ => Vec::new(),
        }
    }

    fn validate_client_update(object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<Cause> {
        workload::validate_counts(object, old, subresource, COUNT_LIMITS)
    }

    fn warnings(object: &Value) -> Vec<String> {
        workload_warnings(object)
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        workload::template_update_warnings(object, old)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let ContainerCells { names, images } = columns::containers(object.at("spec.template.spec"));
        let count = |path: &str| object.int(path).unwrap_or(0);
        vec![
            columns::name(object),
            format!("{}/{}", count("status.readyReplicas"), count("spec.replicas")).into(),
            count("status.updatedReplicas").into(),
            count("status.availableReplicas").into(),
            columns::age(object, now),
            names,
            images,
            Selector::format_json(object.at("spec.selector")).into(),
        ]
    }
}

fn validate_strategy(strategy: &apps::DeploymentStrategy) -> Vec<Cause> {
    let path = "spec.strategy";
    let rolling = strategy.rolling_update.as_ref();

    match strategy.type_.as_deref().unwrap_or("") {
        "Recreate" if rolling.is_some() => vec![Cause::forbidden(
            format!("{path}.rollingUpdate"),
            "may not be specified when strategy `type` is 'Recreate'",
        )],
        "Recreate" => Vec::new(),
        "RollingUpdate" => match rolling {
            None => vec![Cause::required(format!("{path}.rollingUpdate"), "this should be defaulted and never be nil")],
            Some(rolling) => {
                let at = format!("{path}.rollingUpdate");
                let mut causes = int_or_percent(&rolling.max_unavailable, &format!("{at}.maxUnavailable"));
                causes.extend(int_or_percent(&rolling.max_surge, &format!("{at}.maxSurge")));

                if is_zero(&rolling.max_unavailable) && is_zero(&rolling.max_surge) {
                    let value = json!(rolling.max_unavailable);
                    let detail = "may not be 0 when `maxSurge` is 0";
                    causes.push(Cause::invalid(format!("{at}.maxUnavailable"), value, detail));
                }

                causes.extend(at_most_100_percent(&rolling.max_unavailable, &format!("{at}.maxUnavailable")));
                causes
            }
        },
        _ => vec![Cause::unsupported(path, json!(strategy), &["Recreate", "RollingUpdate"])],
    }
}
