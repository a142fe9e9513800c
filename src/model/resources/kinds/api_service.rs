//! `apiregistration.k8s.io/v1 APIService`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `staging/src/k8s.io/kube-aggregator/pkg/registry/apiservice/strategy.go`
//! - defaults: `staging/src/k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/defaults.go`
//! - validation: `staging/src/k8s.io/kube-aggregator/pkg/apis/apiregistration/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{ALL_BUT_STATUS, service_reference, text as text_of};
use crate::kinds::columns::{self, AGE, NAME, text};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1 as registration;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};

/// Registers an API group version and the server that provides it (aggregation layer).
pub struct ApiService;

const MAX_GROUP_PRIORITY: i32 = 20000;
const MAX_VERSION_PRIORITY: i32 = 1000;

impl Kind for ApiService {
    type Object = registration::APIService;

    const INFO: KindInfo = KindInfo {
        group: "apiregistration.k8s.io",
        version: "v1",
        kind: "APIService",
        plural: "apiservices",
        singular: "apiservice",
        short_names: &[],
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &[Subresource::Status],
        counts_generations: false,
    };

    const UNCONDITIONAL_UPDATE: bool = false;
    const STATUS_PRESERVED_PATHS: &'static [&'static str] = ALL_BUT_STATUS;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Service", "The reference to the service that hosts this API endpoint."),
        text("Available", "Whether this service is available."),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object, "status", json!({}));
        if object.has("spec.service") {
            set_default(object, "spec.service.port", 443);
        }
    }

    fn prepare_create(object: &mut Value) {
        let mut status = json!({});
        if !object.has("spec.service") {
            status = json!({ "conditions": [{
                "type": "Available", "status": "True", "reason": "Local", "message": "Local APIServices are always available",
                "lastTransitionTime": object.at("metadata.creationTimestamp"),
            }] });
        }
        set(object, "status", status);
    }

    fn validate(object: &registration::APIService) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();
        let group = text_of(&spec.group);
        let version = text_of(&spec.version);
        let name = format!("{version}.{group}");

        let mut causes = Vec::new();
        if object.metadata.name.as_ref().is_some_and(|actual| *actual != name) {
            let detail = format!("must be `spec.version+\".\"+spec.group`: \"{name}\"");
            causes.push(Cause::invalid("metadata.name", text_of(&object.metadata.name), detail));
        }

        if !group.is_empty() {
            causes.extend(invalid_each("spec.group", group, format::dns_subdomain(group)));
        } else if version != "v1" {
            let detail = "only v1 may have an empty group and it better be legacy kube";
            causes.push(Cause::required("spec.group", detail));
        }
        causes.extend(invalid_each("spec.version", version, format::dns_1035_label(version)));

        for (field, priority, limit) in [
            ("groupPriorityMinimum", spec.group_priority_minimum, MAX_GROUP_PRIORITY),
            ("versionPriority", spec.version_priority, MAX_VERSION_PRIORITY),
        ] {
            if !(1..=limit).contains(&priority) {
                let detail = format!("must be positive and less than {limit}");
                causes.push(Cause::invalid(format!("spec.{field}"), priority, detail));
            }
        }

        let ca_bundle_len = spec.ca_bundle.as_ref().map_or(0, |bundle| bundle.0.len());
        let skips_verify = spec.insecure_skip_tls_verify == Some(true);
        match &spec.service {
            None => {
                if ca_bundle_len > 0 {
                    let detail = "local APIServices may not have a caBundle";
                    causes.push(Cause::invalid("spec.caBundle", format!("{ca_bundle_len} bytes"), detail));
                }
                if skips_verify {
                    let detail = "local APIServices may not have insecureSkipTLSVerify";
                    causes.push(Cause::invalid("spec.insecureSkipTLSVerify", true, detail));
                }
            }
            Some(service) => {
                causes.extend(service_reference(
                    "spec.service",
                    text_of(&service.namespace),
                    text_of(&service.name),
                    service.port,
                ));
                if skips_verify && ca_bundle_len > 0 {
                    let detail = "may not be true if caBundle is present";
                    causes.push(Cause::invalid("spec.insecureSkipTLSVerify", true, detail));
                }
            }
        }

        let conditions = object.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let valid_statuses = ["False", "True", "Unknown"];
        for (index, condition) in
            conditions.enumerate().filter(|(_, condition)| !valid_statuses.contains(&condition.status.as_str()))
        {
            causes.push(Cause::not_supported(
                format!("status.conditions[{index}].status"),
                &condition.status,
                &valid_statuses,
            ));
        }

        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let service = match object.at("spec.service") {
            Value::Null => "Local".to_owned(),
            service => format!("{}/{}", service.text("namespace"), service.text("name")),
        };

        let condition = meta::condition(object, "Available");
        let available = match condition.map(|condition| (condition.text("status"), condition.text("reason"))) {
            None => "Unknown".to_owned(),
            Some((status, reason)) if status == "True" || reason.is_empty() => status.to_owned(),
            Some((status, reason)) => format!("{status} ({reason})"),
        };

        vec![columns::name(object), service.into(), available.into(), columns::age(object, now)]
    }
}
