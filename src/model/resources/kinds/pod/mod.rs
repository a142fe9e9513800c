//! `v1 Pod`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/pod/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

mod affinity;
mod annotations;
mod app_armor;
mod certificates;
mod claims;
mod container;
mod defaults;
mod disabled_fields;
mod downward_api;
mod env;
mod gates;
mod host_names;
mod image;
mod label_keys;
mod mount;
mod os;
mod overlaps;
mod ports;
mod printer;
mod probe;
mod projection;
mod resize;
mod resources;
mod restart;
mod scheduling;
mod security;
mod spec;
mod status;
mod update;
mod upstream_warnings;
mod user_namespace;
mod validate;
mod validation_cache;
mod volume;
mod warnings;

pub use affinity::node_selector;
pub use defaults::default_spec;
pub use disabled_fields::drop_from_object as drop_disabled_fields;
pub use resources::{name as resource_name, validate as validate_resources};
pub use scheduling::tolerations;
pub use upstream_warnings::annotations as annotation_warnings;
pub use validate::template as validate_template;
pub use warnings::spec_warnings;

use crate::kind::{CacheKey, Column, DeletionGrace, Kind, KindInfo, Subresource, validate_cached};
use crate::kinds::template::name_warning;
use k8s_openapi::api::core::v1 as core;
use raftsman_api::fencing;
use raftsman_api::pod::qos_class;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use raftsman_decode::typed;
use serde_json::{Value, json};

pub struct Pod;

impl Kind for Pod {
    type Object = core::Pod;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Pod",
        plural: "pods",
        singular: "pod",
        short_names: &["po"],
        categories: &["all"],
        namespaced: true,
        subresources: &[
            Subresource::Status,
            Subresource::Binding,
            Subresource::Eviction,
            Subresource::Log,
            Subresource::Exec,
            Subresource::Attach,
            Subresource::PortForward,
            Subresource::Proxy,
            Subresource::EphemeralContainers,
            Subresource::Resize,
        ],
        counts_generations: true,
    };

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] = printer::COLUMNS;

    const SELECTABLE: &'static [&'static str] = &[
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.phase",
        "status.podIP",
        "status.podIPs",
        "status.nominatedNodeName",
    ];

    const STATUS_PRESERVED_PATHS: &'static [&'static str] = &["spec", "metadata.ownerReferences"];

    fn default(object: &mut Value) {
        defaults::default_pod(object);
    }

    fn prepare_create(object: &mut Value) {
        app_armor::copy_annotations_to_fields(object);
        label_keys::merge_into_selectors(object);

        let qos = reported_qos_class(object.at("spec"));
        set(object, "status", json!({ "phase": "Pending", "qosClass": qos }));
        gates::set_gated_condition(object);
    }

    fn prepare_update(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
        match subresource {
            Some(Subresource::Status) => status::prepare_update(object, old),
            Some(Subresource::Resize) => resize::keep_only_resize_changes(object, old),
            _ => {}
        }
    }

    fn validate(object: &core::Pod) -> Vec<Cause> {
        validate::pod(object)
    }

    fn validation_cache_key(object: &Value) -> Option<CacheKey<'_>> {
        validation_cache::key(object)
    }

    fn is_trivial_update(object: &Value, old: &Value, subresource: Option<Subresource>) -> bool {
        validation_cache::is_trivial_update(object, old, subresource)
    }

    fn validate_update(object: &core::Pod, old: &core::Pod, subresource: Option<Subresource>) -> Vec<Cause> {
        [update::validate(object, old, subresource), app_armor::validate_update(object, old)].concat()
    }

    fn validate_client_update(object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<Cause> {
        if subresource != Some(Subresource::Status) {
            return Vec::new();
        }

        // A pod that cannot be decoded is reported by `validate`.
        let (Ok(pod), Ok(old)) = (typed::<core::Pod>(object), typed::<core::Pod>(old)) else { return Vec::new() };
        let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { return Vec::new() };

        status::validate_containers(status, &old.status.unwrap_or_default(), spec)
    }

    fn create_warnings(object: &Value) -> Vec<String> {
        app_armor::copy_warnings(object)
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings: Vec<String> = name_warning(object, "the Pod's hostname").into_iter().collect();
        warnings.extend(annotation_warnings(object, "metadata"));
        let spec = object.at("spec");
        warnings.extend(validate_cached(&[("what is warned of", spec)], || spec_warnings(spec, "spec")));
        warnings
    }

    fn update_warnings(object: &Value, _old: &Value, subresource: Option<Subresource>) -> Vec<String> {
        if subresource == Some(Subresource::Status) { status::warnings(object.at("status")) } else { Vec::new() }
    }

    fn field(object: &Value, path: &'static str) -> String {
        match path {
            "spec.hostNetwork" => object.flag(path).to_string(),
            "status.podIPs" => object.list(path).iter().map(|ip| ip.text("ip")).collect::<Vec<_>>().join(","),
            _ => object.text(path).to_owned(),
        }
    }

    fn index(object: &Value) -> Vec<(&'static str, String)> {
        let mut index = Vec::new();
        match object.text("spec.nodeName") {
            "" => {}
            node => index.push(("pod-node", node.to_owned())),
        }

        // Orphans, which a controller with a matching selector may adopt.
        if raftsman_apimachinery::meta::controller(object).is_none() {
            index.push(("pod-orphan", raftsman_apimachinery::meta::namespace(object).to_owned()));
        }

        // Pods by claim, so that a claim in use is not removed.
        for volume in object.list("spec.volumes") {
            let claim = if volume.has("ephemeral") {
                format!("{}-{}", raftsman_apimachinery::meta::name(object), volume.text("name"))
            } else if volume.has("persistentVolumeClaim") {
                volume.text("persistentVolumeClaim.claimName").to_owned()
            } else {
                continue;
            };
            index.push(("pod-claim", format!("{}/{claim}", raftsman_apimachinery::meta::namespace(object))));
        }

        index.extend(raftsman_api::devices::index(object));
        index
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        printer::cells(object, now)
    }

    fn deletion_grace(object: &Value) -> DeletionGrace {
        // An unscheduled or terminated pod has no containers to stop.
        if object.text("spec.nodeName").is_empty() || raftsman_api::pod::is_terminal(object) {
            return DeletionGrace::Immediate;
        }
        match object.int("spec.terminationGracePeriodSeconds").unwrap_or(30) {
            0 if typed::<core::Pod>(object).is_ok_and(|pod| !must_stop_first(&pod)) => DeletionGrace::Seconds(0),
            seconds => DeletionGrace::Seconds(seconds.max(1)),
        }
    }
}

/// As upstream, pod-level resources decide the class even if they name neither CPU nor memory.
fn reported_qos_class(spec: &Value) -> &'static str {
    match spec.at("resources") {
        Value::Null => qos_class(spec),
        resources => qos_class(&json!({ "resources": resources })),
    }
}

/// Whether the pod's replacement must wait until the node has stopped or frozen this pod.
fn must_stop_first(pod: &core::Pod) -> bool {
    fencing::has_identity(pod) || fencing::has_grant(pod)
}
