//! `apps/v1 DaemonSet`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/apps/daemonset/strategy.go`
//! - defaults: `pkg/apis/apps/v1/defaults.go`
//! - validation: `pkg/apis/apps/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, ContainerCells, NAME, integer, text, wide};
use crate::kinds::template::{
    at_most_100_percent, default_template, int_or_percent, is_zero, label_selector, nonnegative, template_warnings,
    validate_template,
};
use crate::kinds::workload;
use k8s_openapi::api::apps::v1 as apps;
use raftsman_api::workloads::TEMPLATE_GENERATION;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, ensure, set, set_default};
use serde_json::{Value, json};

pub struct DaemonSet;

impl Kind for DaemonSet {
    type Object = apps::DaemonSet;

    const INFO: KindInfo = KindInfo {
        group: "apps",
        version: "v1",
        kind: "DaemonSet",
        plural: "daemonsets",
        singular: "daemonset",
        short_names: &["ds"],
        categories: &["all"],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        integer(
            "Desired",
            "The total number of nodes that should be running the daemon pod (including nodes correctly running the daemon pod).",
        ),
        integer(
            "Current",
            "The number of nodes that are running at least 1 daemon pod and are supposed to run the daemon pod.",
        ),
        integer(
            "Ready",
            "numberReady is the number of nodes that should be running the daemon pod and have one or more of the daemon pod running with a Ready Condition.",
        ),
        integer("Up-to-date", "The total number of nodes that are running updated daemon pod"),
        integer(
            "Available",
            "The number of nodes that should be running the daemon pod and have one or more of the daemon pod running and available (ready for at least spec.minReadySeconds)",
        ),
        text(
            "Node Selector",
            "NodeSelector is a selector which must be true for the pod to fit on a node. Selector which must match a node's labels for the pod to be scheduled on that node.",
        ),
        AGE,
        wide("Containers", "Names of each container in the template."),
        wide("Images", "Images referenced by each container in the template."),
        wide("Selector", "A label query over pods that are managed by the daemon set."),
    ];

    fn default(object: &mut Value) {
        if object.text("spec.updateStrategy.type").is_empty() {
            set(object, "spec.updateStrategy.type", "RollingUpdate");
        }
        if object.text("spec.updateStrategy.type") == "RollingUpdate" {
            set_default(object, "spec.updateStrategy.rollingUpdate.maxUnavailable", 1);
            set_default(object, "spec.updateStrategy.rollingUpdate.maxSurge", 0);
        } else if object.has("spec.updateStrategy.rollingUpdate") {
            // Upstream's internal type cannot omit them. The zeros count once the type changes to `RollingUpdate`.
            set_default(object, "spec.updateStrategy.rollingUpdate.maxUnavailable", 0);
            set_default(object, "spec.updateStrategy.rollingUpdate.maxSurge", 0);
        }
        set_default(object, "spec.revisionHistoryLimit", 10);
        default_template(object);

        // As in Kubernetes, where the annotation is a field: its writer owns it, and the server replaces the value.
        if template_generation(object).is_none() {
            set_template_generation(object, 0);
        }
    }

    fn prepare_create(object: &mut Value) {
        let empty_status = json!({
            "currentNumberScheduled": 0, "numberMisscheduled": 0, "desiredNumberScheduled": 0, "numberReady": 0,
        });
        set(object, "status", empty_status);
        let given = template_generation(object).unwrap_or(1);
        set_template_generation(object, given.max(1));
    }

    fn prepare_update(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
        let old_generation = template_generation(old).unwrap_or(1);
        let changed = subresource.is_none() && object.at("spec.template") != old.at("spec.template");
        set_template_generation(object, old_generation.saturating_add(changed.into()));
    }

    fn validate(object: &apps::DaemonSet) -> Vec<Cause> {
        let Some(spec) = &object.spec else {
            return vec![Cause::required("spec.selector", ""), Cause::required("spec.template.spec.containers", "")];
        };

        let mut causes = label_selector(&spec.selector, "spec.selector");
        let selector = Selector::from_label_selector(&spec.selector).ok().filter(|_| causes.is_empty());
        if selector.as_ref().is_some_and(Selector::is_everything) {
            let value = json!(spec.selector);
            causes.push(Cause::invalid("spec.selector", value, "empty selector is invalid for daemonset"));
        }

        causes.extend(validate_template(&spec.template, selector.as_ref(), "DaemonSet"));
        causes.extend(nonnegative("spec.minReadySeconds", spec.min_ready_seconds));
        causes.extend(spec.update_strategy.iter().flat_map(validate_strategy));
        causes.extend(nonnegative("spec.revisionHistoryLimit", spec.revision_history_limit));

        causes
    }

    fn validate_update(new: &apps::DaemonSet, old: &apps::DaemonSet, _: Option<Subresource>) -> Vec<Cause> {
        match (&new.spec, &old.spec) {
            (Some(new), Some(old)) => immutable("spec.selector", &new.selector, &old.selector),
            _ => Vec::new(),
        }
    }

    fn validate_client_update(object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<Cause> {
        workload::validate_counts(object, old, subresource, &[])
    }

    fn warnings(object: &Value) -> Vec<String> {
        template_warnings(object)
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        if template_generation(object) == template_generation(old) { Vec::new() } else { template_warnings(object) }
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let ContainerCells { names, images } = columns::containers(object.at("spec.template.spec"));
        let count = |field: &str| Value::from(object.at("status").int(field).unwrap_or(0));

        vec![
            columns::name(object),
            count("desiredNumberScheduled"),
            count("currentNumberScheduled"),
            count("numberReady"),
            count("updatedNumberScheduled"),
            count("numberAvailable"),
            columns::pairs(object.at("spec.template.spec.nodeSelector")),
            columns::age(object, now),
            names,
            images,
            Selector::format_json(object.at("spec.selector")).into(),
        ]
    }
}

fn template_generation(object: &Value) -> Option<i64> {
    meta::annotation(object, TEMPLATE_GENERATION)?.parse().ok()
}

fn set_template_generation(object: &mut Value, generation: i64) {
    if let Some(annotations) = ensure(object, "metadata.annotations") {
        annotations.insert(TEMPLATE_GENERATION.to_owned(), generation.to_string().into());
    }
}

fn validate_strategy(strategy: &apps::DaemonSetUpdateStrategy) -> Vec<Cause> {
    let path = "spec.updateStrategy";
    match (strategy.type_.as_deref().unwrap_or(""), &strategy.rolling_update) {
        ("OnDelete", _) => Vec::new(),
        ("RollingUpdate", None) => vec![Cause::required(format!("{path}.rollingUpdate"), "")],
        ("RollingUpdate", Some(rolling)) => self::validate_rolling_update(rolling, &format!("{path}.rollingUpdate")),
        (other, _) => vec![Cause::not_supported(path, other, &["RollingUpdate", "OnDelete"])],
    }
}

/// Exactly one of `maxUnavailable` and `maxSurge` must be non-zero.
fn validate_rolling_update(rolling: &apps::RollingUpdateDaemonSet, path: &str) -> Vec<Cause> {
    let unavailable_path = format!("{path}.maxUnavailable");
    let surge_path = format!("{path}.maxSurge");

    let mut causes = int_or_percent(&rolling.max_unavailable, &unavailable_path);
    causes.extend(int_or_percent(&rolling.max_surge, &surge_path));
    causes.extend(at_most_100_percent(&rolling.max_unavailable, &unavailable_path));
    causes.extend(at_most_100_percent(&rolling.max_surge, &surge_path));

    match (is_zero(&rolling.max_unavailable), is_zero(&rolling.max_surge)) {
        (false, false) => {
            let detail = "may not be set when maxUnavailable is non-zero";
            causes.push(Cause::invalid(surge_path, json!(rolling.max_surge), detail));
        }
        (true, true) => causes.push(Cause::required(unavailable_path, "cannot be 0 when maxSurge is 0")),
        _ => {}
    }

    causes
}
