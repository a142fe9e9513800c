//! `node.k8s.io/v1 RuntimeClass`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/node/runtimeclass/strategy.go`
//! - validation: `pkg/apis/node/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::labels;
use crate::kinds::pod;
use crate::meta_validation;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::api::node::v1 as node;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};
use std::collections::HashSet;

pub struct RuntimeClass;

impl Kind for RuntimeClass {
    type Object = node::RuntimeClass;

    const INFO: KindInfo = KindInfo {
        group: "node.k8s.io",
        version: "v1",
        kind: "RuntimeClass",
        plural: "runtimeclasses",
        singular: "runtimeclass",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: false,
    };

    const CREATES_ON_UPDATE: bool = true;
    const UNCONDITIONAL_UPDATE: bool = false;

    const COLUMNS: &'static [Column] = &[NAME, text("Handler", ""), AGE];

    fn validate(object: &node::RuntimeClass) -> Vec<Cause> {
        let mut causes = if object.handler.is_empty() {
            vec![Cause::required("handler", "")]
        } else {
            invalid_each("handler", &object.handler, format::dns_label(&object.handler))
        };

        if let Some(overhead) = &object.overhead {
            let resources = ResourceRequirements { limits: overhead.pod_fixed.clone(), ..Default::default() };
            causes.extend(pod::validate_resources(&resources, "overhead"));
        }

        let Some(scheduling) = &object.scheduling else {
            return causes;
        };
        causes.extend(meta_validation::validate_labels(&json!(scheduling.node_selector), "scheduling.nodeSelector"));

        let tolerations = scheduling.tolerations.as_deref();
        let path = "scheduling.tolerations";
        causes.extend(pod::tolerations(tolerations, path));

        let mut seen = HashSet::new();
        for (index, toleration) in tolerations.unwrap_or_default().iter().enumerate() {
            if !seen.insert((&toleration.key, &toleration.operator, &toleration.value, &toleration.effect)) {
                causes.push(Cause::duplicate(format!("{path}[{index}]"), json!(toleration)));
            }
        }

        causes
    }

    fn validate_update(new: &node::RuntimeClass, old: &node::RuntimeClass, _: Option<Subresource>) -> Vec<Cause> {
        immutable("handler", &new.handler, &old.handler)
    }

    fn warnings(object: &Value) -> Vec<String> {
        let keys = object.map("scheduling.nodeSelector").into_iter().flat_map(serde_json::Map::keys);
        keys.filter_map(|key| labels::deprecation_warning(key))
            .map(|warning| format!("scheduling.nodeSelector: {warning}"))
            .collect()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), object.text("handler").into(), columns::age(object, now)]
    }
}
