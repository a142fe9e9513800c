//! `v1 Service`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/service/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

mod defaults;
mod validate;
mod warnings;

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, or_none, text, wide};
use crate::kinds::ip_warnings;
use crate::kinds::ratchet::added_causes;
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use raftsman_decode::typed;
use serde_json::{Value, json};

pub struct Service;

impl Service {
    /// Validates only `clusterIP`, `clusterIPs`, `ipFamilies` and `ipFamilyPolicy`, on which allocation depends.
    pub fn validate_ip_fields(object: &Value) -> Vec<Cause> {
        match typed::<core::Service>(object) {
            Ok(service) => service.spec.iter().flat_map(validate::validate_ip_fields).collect(),
            Err(causes) => causes,
        }
    }
}

impl Kind for Service {
    type Object = core::Service;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Service",
        plural: "services",
        singular: "service",
        short_names: &["svc"],
        categories: &["all"],
        namespaced: true,
        subresources: &[Subresource::Status, Subresource::Proxy],
        counts_generations: false,
    };

    const CREATES_ON_UPDATE: bool = true;

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Type", "type determines how the Service is exposed."),
        text("Cluster-IP", "clusterIP is the IP address of the service and is usually assigned randomly."),
        text(
            "External-IP",
            "externalIPs is a list of IP addresses for which nodes in the cluster will also accept traffic for this service.",
        ),
        text("Port(s)", "The list of ports that are exposed by this service."),
        AGE,
        wide("Selector", "Route service traffic to pods with label keys and values matching this selector."),
    ];

    const SELECTABLE: &'static [&'static str] = &["spec.clusterIP", "spec.type"];

    fn default(object: &mut Value) {
        defaults::default(object);
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({ "loadBalancer": {} }));
        defaults::default_cluster_ips(object);
        defaults::drop_internal_traffic_policy(object);
    }

    fn prepare_update(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
        if subresource != Some(Subresource::Status) {
            defaults::keep_allocated(object, old);
            defaults::follow_cluster_ip(object, old);
            defaults::drop_type_dependent_fields(object, old);
            defaults::drop_internal_traffic_policy(object);
        }
    }

    fn validate(object: &core::Service) -> Vec<Cause> {
        validate::validate(object)
    }

    fn validate_update(new: &core::Service, old: &core::Service, subresource: Option<Subresource>) -> Vec<Cause> {
        match subresource {
            Some(Subresource::Status) => added_causes(new, old, validate::validate_status),
            _ => validate::validate_update(new, old),
        }
    }

    fn warnings(object: &Value) -> Vec<String> {
        warnings::warnings(object)
    }

    fn update_warnings(object: &Value, _: &Value, subresource: Option<Subresource>) -> Vec<String> {
        match subresource {
            Some(Subresource::Status) => ip_warnings::for_load_balancer(object),
            _ => warnings::warnings(object),
        }
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![
            columns::name(object),
            object.text("spec.type").into(),
            or_none(object.text("spec.clusterIP")),
            external_ip_cell(object),
            ports_cell(object),
            columns::age(object, now),
            columns::pairs(object.at("spec.selector")),
        ]
    }
}

fn external_ip_cell(object: &Value) -> Value {
    let mut ips: Vec<&str> = object.list("spec.externalIPs").iter().filter_map(Value::as_str).collect();
    match object.text("spec.type") {
        "ExternalName" => return object.text("spec.externalName").into(),
        "LoadBalancer" => {
            let ingress = object.list("status.loadBalancer.ingress").iter();
            let load_balancer_ips = ingress.map(|ingress_point| match ingress_point.text("ip") {
                "" => ingress_point.text("hostname"),
                ip => ip,
            });
            ips = load_balancer_ips.chain(ips).collect();
            if ips.is_empty() {
                return "<pending>".into();
            }
        }
        _ => {}
    }

    or_none(&ips.join(","))
}

fn ports_cell(object: &Value) -> Value {
    let formatted: Vec<String> = object
        .list("spec.ports")
        .iter()
        .map(|port| {
            let number = port.int("port").unwrap_or(0);
            let protocol = port.text("protocol");
            match port.int("nodePort").unwrap_or(0) {
                0 => format!("{number}/{protocol}"),
                node_port => format!("{number}:{node_port}/{protocol}"),
            }
        })
        .collect();

    or_none(&formatted.join(","))
}
