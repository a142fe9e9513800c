//! `apps/v1 ReplicaSet`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/apps/replicaset/strategy.go`
//! - defaults: `pkg/apis/apps/v1/defaults.go`
//! - validation: `pkg/apis/apps/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, ContainerCells, NAME, integer, wide};
use crate::kinds::template::{default_template, nonnegative, workload_warnings};
use crate::kinds::workload;
use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use raftsman_decode::FromValue as _;
use serde_json::{Value, json};

pub struct ReplicaSet;

impl Kind for ReplicaSet {
    type Object = apps::ReplicaSet;

    const INFO: KindInfo = KindInfo {
        group: "apps",
        version: "v1",
        kind: "ReplicaSet",
        plural: "replicasets",
        singular: "replicaset",
        short_names: &["rs"],
        categories: &["all"],
        namespaced: true,
        subresources: &[Subresource::Status, Subresource::Scale],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        integer("Desired", "Replicas is the number of desired pods."),
        integer("Current", "Replicas is the most recently observed number of non-terminating pods."),
        integer(
            "Ready",
            "readyReplicas is the number of non-terminating pods targeted by this ReplicaSet with a Ready Condition.",
        ),
        AGE,
        wide("Containers", "Names of each container in the template."),
        wide("Images", "Images referenced by each container in the template."),
        wide("Selector", "Selector is a label query over pods that should match the replica count."),
    ];

    const SELECTABLE: &'static [&'static str] = &["status.replicas"];

    fn default(object: &mut Value) {
        set_default(object, "spec.replicas", 1);
        default_template(object);
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({ "replicas": 0 }));
    }

    fn validate(object: &apps::ReplicaSet) -> Vec<Cause> {
        let Some(spec) = &object.spec else {
            return vec![Cause::required("spec.selector", ""), Cause::required("spec.template.spec.containers", "")];
        };
        let mut causes = nonnegative("spec.replicas", spec.replicas);
        causes.extend(nonnegative("spec.minReadySeconds", spec.min_ready_seconds));

        let empty_template = PodTemplateSpec::default();
        let template = spec.template.as_ref().unwrap_or(&empty_template);
        causes.extend(workload::validate_selected_template(&spec.selector, template, "ReplicaSet"));

        causes
    }

    /// Validation reads only the spec.
    fn is_trivial_update(object: &Value, old: &Value, _: Option<Subresource>) -> bool {
        object.at("spec") == old.at("spec") && apps::ReplicaSet::from_value_without_spec(object).is_ok()
    }

    fn validate_update(new: &apps::ReplicaSet, old: &apps::ReplicaSet, _: Option<Subresource>) -> Vec<Cause> {
        match (&new.spec, &old.spec) {
            (Some(new), Some(old)) => immutable("spec.selector", &new.selector, &old.selector),
            _ => Vec::new(),
        }
    }

    fn validate_client_update(object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<Cause> {
        workload::validate_counts(object, old, subresource, workload::REPLICA_LIMITS)
    }

    fn warnings(object: &Value) -> Vec<String> {
        workload_warnings(object)
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        workload::template_update_warnings(object, old)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let ContainerCells { names, images } = columns::containers(object.at("spec.template.spec"));
        vec![
            columns::name(object),
            object.int("spec.replicas").unwrap_or(0).into(),
            object.int("status.replicas").unwrap_or(0).into(),
            object.int("status.readyReplicas").unwrap_or(0).into(),
            columns::age(object, now),
            names,
            images,
            Selector::format_json(object.at("spec.selector")).into(),
        ]
    }
}
