//! `FlowSchema`: assigns requests to a priority level.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/flowcontrol/flowschema/strategy.go`
//! - defaults: `pkg/apis/flowcontrol/v1/defaults.go`
//! - validation: `pkg/apis/flowcontrol/validation/validation.go`

use super::{STATUS_PRESERVED_FIELDS, info, rules, validate_condition_types};
use crate::kind::{Column, Kind, KindInfo};
use crate::kinds::check::subdomain;
use crate::kinds::columns::{self, AGE, NAME, or_none, text};
use k8s_openapi::api::flowcontrol::v1 as flow;
use raftsman_api::flow_control::{self, EXEMPT};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};

pub struct FlowSchema;

const MAX_PRECEDENCE: i32 = 10000;

impl Kind for FlowSchema {
    type Object = flow::FlowSchema;

    const INFO: KindInfo = info("FlowSchema", "flowschemas", "flowschema");
    const STATUS_PRESERVED_PATHS: &'static [&'static str] = STATUS_PRESERVED_FIELDS;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("PriorityLevel", "`name` is the name of the priority level configuration being referenced Required."),
        text(
            "MatchingPrecedence",
            "`matchingPrecedence` is used to choose among the FlowSchemas that match a given request.",
        ),
        text(
            "DistinguisherMethod",
            "`distinguisherMethod` defines how to compute the flow distinguisher for requests that match this schema.",
        ),
        AGE,
        text("MissingPL", "references a broken or non-existent PriorityLevelConfiguration"),
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object, "status", json!({}));
        if object.int("spec.matchingPrecedence").unwrap_or(0) == 0 {
            set(object, "spec.matchingPrecedence", 1000);
        }
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn validate(object: &flow::FlowSchema) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();
        let name = object.metadata.name.as_deref().unwrap_or("");
        let mut causes = Vec::new();

        let precedence = spec.matching_precedence.unwrap_or(0);
        let detail = match precedence {
            ..=0 => "must be a positive value".to_owned(),
            1 if name != EXEMPT => "only the schema named 'exempt' may have matchingPrecedence 1".to_owned(),
            1..=MAX_PRECEDENCE => String::new(),
            _ => format!("must not be greater than {MAX_PRECEDENCE}"),
        };
        if !detail.is_empty() {
            causes.push(Cause::invalid("spec.matchingPrecedence", precedence, detail));
        }

        if let Some(method) = &spec.distinguisher_method {
            let known = ["ByNamespace", "ByUser"];
            if !known.contains(&method.type_.as_str()) {
                causes.push(Cause::not_supported("spec.distinguisherMethod.type", &method.type_, &known));
            }
        }

        let level = &spec.priority_level_configuration.name;
        let path = "spec.priorityLevelConfiguration.name";
        if level.is_empty() {
            causes.push(Cause::required(path, "must reference a priority level"));
        } else {
            causes.extend(subdomain(path, level));
        }

        for (index, rule) in spec.rules.iter().flatten().enumerate() {
            causes.extend(rules::validate(rule, &format!("spec.rules[{index}]")));
        }

        let actual = json!(spec);
        if flow_control::mandatory_schema(name).is_some_and(|fixed| fixed != actual) {
            causes.push(Cause::invalid("spec", actual, format!("spec of '{name}' must equal the fixed value")));
        }

        let status = object.status.iter().flat_map(|status| status.conditions.iter().flatten());
        causes.extend(validate_condition_types(status.map(|condition| &condition.type_)));

        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let dangling = meta::condition(object, "Dangling").map_or("?", |condition| condition.text("status"));
        vec![
            columns::name(object),
            object.text("spec.priorityLevelConfiguration.name").into(),
            object.int("spec.matchingPrecedence").unwrap_or(0).into(),
            or_none(object.text("spec.distinguisherMethod.type")),
            columns::age(object, now),
            dangling.into(),
        ]
    }
}
