//! `apps/v1 StatefulSet`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/apps/statefulset/strategy.go`
//! - defaults: `pkg/apis/apps/v1/defaults.go`
//! - validation: `pkg/apis/apps/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, ContainerCells, NAME, text, wide};
use crate::kinds::template::{
    at_most_100_percent, default_template, int_or_percent, is_zero, nonnegative, template_warnings,
};
use crate::kinds::workload::{self, CountLimits};
use crate::kinds::{claim, ratchet};
use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set, set_default};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub struct StatefulSet;

const IMMUTABLE_SPEC_MESSAGE: &str = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden";

const COUNT_LIMITS: &CountLimits = &[
    ("readyReplicas", "replicas"),
    ("currentReplicas", "replicas"),
    ("updatedReplicas", "replicas"),
    ("availableReplicas", "replicas"),
    ("availableReplicas", "readyReplicas"),
];

impl Kind for StatefulSet {
    type Object = apps::StatefulSet;

    const INFO: KindInfo = KindInfo {
        group: "apps",
        version: "v1",
        kind: "StatefulSet",
        plural: "statefulsets",
        singular: "statefulset",
        short_names: &["sts"],
        categories: &["all"],
        namespaced: true,
        subresources: &[Subresource::Status, Subresource::Scale],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Ready", "Number of the pod with ready state"),
        AGE,
        wide("Containers", "Names of each container in the template."),
        wide("Images", "Images referenced by each container in the template."),
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec.replicas", 1);
        set_default(object, "spec.revisionHistoryLimit", 10);
        set_default(object, "spec.podManagementPolicy", "OrderedReady");
        set_default(object, "spec.serviceName", "");

        if object.text("spec.updateStrategy.type").is_empty() {
            set(object, "spec.updateStrategy.type", "RollingUpdate");
            set_default(object, "spec.updateStrategy.rollingUpdate", json!({}));
        }
        if object.text("spec.updateStrategy.type") == "RollingUpdate" && object.has("spec.updateStrategy.rollingUpdate")
        {
            set_default(object, "spec.updateStrategy.rollingUpdate.partition", 0);
        }

        for when in ["whenDeleted", "whenScaled"] {
            set_default(object, &format!("spec.persistentVolumeClaimRetentionPolicy.{when}"), "Retain");
        }

        for template in list_mut(object, "spec.volumeClaimTemplates") {
            set(template, "apiVersion", "v1");
            set(template, "kind", "PersistentVolumeClaim");
            claim::default_claim(template);
            set_default(template, "status.phase", "Pending");
        }

        default_template(object);
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({ "replicas": 0, "availableReplicas": 0 }));
    }

    fn validate(object: &apps::StatefulSet) -> Vec<Cause> {
        let Some(spec) = &object.spec else {
            return vec![Cause::required("spec.selector", ""), Cause::required("spec.template.spec.containers", "")];
        };
        let mut causes = validate_name(object.metadata.name.as_deref().unwrap_or(""));
        causes.extend(one_of("spec.podManagementPolicy", &spec.pod_management_policy, &["OrderedReady", "Parallel"]));
        causes.extend(validate_strategy(spec));
        causes.extend(validate_retention_policy(spec));
        causes.extend(nonnegative("spec.replicas", spec.replicas));
        causes.extend(nonnegative("spec.minReadySeconds", spec.min_ready_seconds));
        if let Some(name) = spec.service_name.as_deref().filter(|name| !name.is_empty()) {
            causes.extend(invalid_each("spec.serviceName", name, format::dns_label(name)));
        }
        let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start);
        causes.extend(nonnegative("spec.ordinals.start", start));

        let template = template_with_claim_volumes(spec);
        causes.extend(workload::validate_selected_template(&spec.selector, &template, "StatefulSet"));

        // An update cannot change the claim templates.
        let claim_templates = spec.volume_claim_templates.iter().filter(|_| ratchet::is_new(&object.metadata));
        for (index, template) in claim_templates.flatten().enumerate() {
            let path = format!("spec.volumeClaimTemplates[{index}].spec");
            causes.extend(claim::validate_spec(template.spec.as_ref(), &path));
        }

        causes
    }

    fn validate_update(
        new: &apps::StatefulSet,
        old: &apps::StatefulSet,
        subresource: Option<Subresource>,
    ) -> Vec<Cause> {
        let (Some(new), Some(old), None) = (&new.spec, &old.spec, subresource) else {
            return Vec::new();
        };

        let mut allowed = new.clone();
        allowed.replicas = old.replicas;
        allowed.ordinals.clone_from(&old.ordinals);
        allowed.template = old.template.clone();
        allowed.update_strategy.clone_from(&old.update_strategy);
        allowed.revision_history_limit = old.revision_history_limit;
        allowed.persistent_volume_claim_retention_policy.clone_from(&old.persistent_volume_claim_retention_policy);
        allowed.min_ready_seconds = old.min_ready_seconds;

        if allowed == *old { Vec::new() } else { vec![Cause::forbidden("spec", IMMUTABLE_SPEC_MESSAGE)] }
    }

    fn validate_client_update(object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<Cause> {
        workload::validate_counts(object, old, subresource, COUNT_LIMITS)
    }

    fn warnings(object: &Value) -> Vec<String> {
        [template_warnings(object), spec_warnings(object)].concat()
    }

    fn update_warnings(object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<String> {
        if subresource.is_some() {
            return Vec::new();
        }

        [workload::template_update_warnings(object, old), spec_warnings(object)].concat()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let ContainerCells { names, images } = columns::containers(object.at("spec.template.spec"));
        let count = |path: &str| object.int(path).unwrap_or(0);
        vec![
            columns::name(object),
            format!("{}/{}", count("status.readyReplicas"), count("spec.replicas")).into(),
            columns::age(object, now),
            names,
            images,
        ]
    }
}

/// The warnings for everything but the pod template.
fn spec_warnings(object: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for (index, template) in object.list("spec.volumeClaimTemplates").iter().enumerate() {
        let path = format!("spec.volumeClaimTemplates[{index}].spec");
        warnings.extend(claim::spec_warnings(template.at("spec"), &path));
    }

    if object.int("spec.revisionHistoryLimit").is_some_and(i64::is_negative) {
        warnings.push("spec.revisionHistoryLimit: a negative value retains all historical revisions".to_owned());
    }

    warnings
}

/// The name becomes part of host names. One that is not even a subdomain is reported with the rest of the metadata.
fn validate_name(name: &str) -> Vec<Cause> {
    if !format::dns_subdomain(name).is_empty() {
        return Vec::new();
    }

    invalid_each("metadata.name", name, format::dns_label(name))
}

/// Validates a required field that has two allowed values.
fn one_of(path: &str, value: &Option<String>, allowed: &[&str; 2]) -> Vec<Cause> {
    match value.as_deref().unwrap_or("") {
        "" => vec![Cause::required(path, "")],
        actual if allowed.contains(&actual) => Vec::new(),
        actual => vec![Cause::invalid(path, actual, format!("must be '{}' or '{}'", allowed[0], allowed[1]))],
    }
}

/// Returns the pod template with a volume for each claim template, since containers mount those by name.
fn template_with_claim_volumes(spec: &apps::StatefulSetSpec) -> core::PodTemplateSpec {
    let mut template = spec.template.clone();
    let Some(pod) = &mut template.spec else {
        return template;
    };

    // The controller sets these per pod.
    pod.hostname = None;
    pod.subdomain = None;

    let claims = spec.volume_claim_templates.iter().flatten();
    let claim_names: BTreeSet<&str> = claims.map(|claim| claim.metadata.name.as_deref().unwrap_or("")).collect();
    if claim_names.is_empty() {
        return template;
    }

    let other_volumes = pod.volumes.take().into_iter().flatten();
    let other_volumes = other_volumes.filter(|volume| !claim_names.contains(volume.name.as_str()));
    pod.volumes = Some(claim_names.iter().copied().map(claim_volume).chain(other_volumes).collect());

    template
}

fn claim_volume(name: &str) -> core::Volume {
    let source = core::PersistentVolumeClaimVolumeSource { claim_name: name.to_owned(), read_only: None };

    core::Volume { name: name.to_owned(), persistent_volume_claim: Some(source), ..core::Volume::default() }
}

fn validate_strategy(spec: &apps::StatefulSetSpec) -> Vec<Cause> {
    let path = "spec.updateStrategy";
    let strategy = spec.update_strategy.clone().unwrap_or_default();
    match strategy.type_.as_deref().unwrap_or("") {
        "" => return vec![Cause::required(path, "")],
        "RollingUpdate" | "OnDelete" => {}
        _ => return vec![Cause::invalid(path, json!(strategy), "must be 'RollingUpdate' or 'OnDelete'")],
    }

    let mut causes = Vec::new();
    let Some(rolling) = &strategy.rolling_update else {
        return causes;
    };
    let at = format!("{path}.rollingUpdate");
    if strategy.type_.as_deref() == Some("OnDelete") {
        causes.push(Cause::invalid(&at, json!(rolling), "only allowed for updateStrategy 'RollingUpdate'"));
        return causes;
    }
    causes.extend(nonnegative(&format!("{at}.partition"), rolling.partition));
    let unavailable_path = format!("{at}.maxUnavailable");
    causes.extend(int_or_percent(&rolling.max_unavailable, &unavailable_path));
    if rolling.max_unavailable.is_some() && is_zero(&rolling.max_unavailable) {
        causes.push(Cause::invalid(&unavailable_path, json!(rolling.max_unavailable), "cannot be 0"));
    }
    causes.extend(at_most_100_percent(&rolling.max_unavailable, &unavailable_path));
    causes
}

fn validate_retention_policy(spec: &apps::StatefulSetSpec) -> Vec<Cause> {
    let policy = spec.persistent_volume_claim_retention_policy.iter();
    let fields = policy.flat_map(|policy| [("whenDeleted", &policy.when_deleted), ("whenScaled", &policy.when_scaled)]);
    fields
        .filter_map(|(field, value)| {
            let value = value.as_deref().unwrap_or("");
            let at = format!("spec.persistentVolumeClaimRetentionPolicy.{field}");
            (!matches!(value, "Retain" | "Delete")).then(|| Cause::not_supported(at, value, &["Retain", "Delete"]))
        })
        .collect()
}
