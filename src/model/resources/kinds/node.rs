//! `v1 Node`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/node/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, or_none, text, wide};
use crate::kinds::resource_list::round_up_to_millis;
use crate::kinds::{ip_warnings, node_validation};
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, remove, set, set_default};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const ROLE_LABEL_PREFIX: &str = "node-role.kubernetes.io/";
const ROLE_LABEL: &str = "kubernetes.io/role";

pub struct Node;

impl Kind for Node {
    type Object = core::Node;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Node",
        plural: "nodes",
        singular: "node",
        short_names: &["no"],
        categories: &[],
        namespaced: false,
        subresources: &[Subresource::Status, Subresource::Proxy],
        counts_generations: false,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Status", "The status of the node"),
        text("Roles", "The roles of the node"),
        AGE,
        text("Version", "Kubelet Version reported by the node."),
        wide("Internal-IP", "List of addresses reachable to the node."),
        wide("External-IP", "List of addresses reachable to the node."),
        wide("OS-Image", "OS Image reported by the node from /etc/os-release (e.g. Debian GNU/Linux 7 (wheezy))."),
        wide("Kernel-Version", "Kernel Version reported by the node from 'uname -r' (e.g. 3.16.0-0.bpo.4-amd64)."),
        wide("Container-Runtime", "ContainerRuntime Version reported by the node through runtime remote API."),
    ];

    const SELECTABLE: &'static [&'static str] = &["spec.unschedulable"];
    const CREATES_STATUS: bool = true;

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object, "status", json!({}));
        sync_pod_cidrs(object);
        round_up_to_millis(object, "status.capacity");
        round_up_to_millis(object, "status.allocatable");
        if object.has("status.capacity") && !object.has("status.allocatable") {
            let capacity = object.at("status.capacity").clone();
            set(object, "status.allocatable", capacity);
        }
    }

    fn prepare_create(object: &mut Value) {
        drop_removed_fields(object, &Value::Null);
    }

    fn prepare_update(object: &mut Value, old: &Value, _: Option<Subresource>) {
        drop_removed_fields(object, old);
    }

    fn validate(object: &core::Node) -> Vec<Cause> {
        node_validation::validate(object)
    }

    fn validate_update(new: &core::Node, old: &core::Node, _: Option<Subresource>) -> Vec<Cause> {
        node_validation::validate_update(new, old)
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = Vec::new();
        if object.has("spec.externalID") {
            warnings.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
        }

        for (index, cidr) in object.list("spec.podCIDRs").iter().filter_map(Value::as_str).enumerate() {
            warnings.extend(ip_warnings::cidr(cidr, &format!("spec.podCIDRs[{index}]")));
        }

        warnings
    }

    fn field(object: &Value, path: &'static str) -> String {
        object.flag(path).to_string()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let or_unknown = |path: &str| -> Value {
            match object.text(path) {
                "" => "<unknown>".into(),
                text => text.into(),
            }
        };

        vec![
            columns::name(object),
            format_status(object).into(),
            or_none(&format_roles(object)),
            columns::age(object, now),
            object.text("status.nodeInfo.kubeletVersion").into(),
            address_cell(object, "InternalIP"),
            address_cell(object, "ExternalIP"),
            or_unknown("status.nodeInfo.osImage"),
            or_unknown("status.nodeInfo.kernelVersion"),
            or_unknown("status.nodeInfo.containerRuntimeVersion"),
        ]
    }
}

/// Makes `podCIDR` the first of `podCIDRs`. If they disagree, the client knows only the older field, which then wins.
fn sync_pod_cidrs(object: &mut Value) {
    let primary = object.text("spec.podCIDR").to_owned();
    let first_listed = object.list("spec.podCIDRs").first().and_then(Value::as_str).unwrap_or("").to_owned();

    if primary == first_listed {
        return;
    }
    if primary.is_empty() {
        set(object, "spec.podCIDR", first_listed);
    } else {
        set(object, "spec.podCIDRs", json!([primary]));
    }
}

/// Kubernetes has removed dynamic kubelet configuration. A stored Node keeps the fields that it has.
fn drop_removed_fields(object: &mut Value, old: &Value) {
    for path in ["spec.configSource", "status.config"] {
        if !old.has(path) {
            remove(object, path);
        }
    }
}

fn format_status(node: &Value) -> String {
    let ready = match meta::condition(node, "Ready") {
        None => "Unknown",
        Some(condition) if condition.text("status") == "True" => "Ready",
        Some(_) => "NotReady",
    };
    let cordoned = if node.flag("spec.unschedulable") { ",SchedulingDisabled" } else { "" };
    format!("{ready}{cordoned}")
}

fn format_roles(node: &Value) -> String {
    let mut roles = BTreeSet::new();
    for (key, value) in meta::labels(node) {
        match key.strip_prefix(ROLE_LABEL_PREFIX) {
            Some(role) if !role.is_empty() => {
                roles.insert(role);
            }
            _ if key == ROLE_LABEL && !value.is_empty() => {
                roles.insert(value);
            }
            _ => {}
        }
    }
    roles.into_iter().collect::<Vec<_>>().join(",")
}

fn address_cell(node: &Value, kind: &str) -> Value {
    let address = node.list("status.addresses").iter().find(|address| address.text("type") == kind);
    or_none(address.map_or("", |address| address.text("address")))
}
