//! The checks of single keywords, which apply to every schema, also inside junctors (upstream's
//! `ValidateCustomResourceDefinitionOpenAPISchema`).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation/validation.go`.

use super::field_path::{self, Notation};
use super::lists;
use super::schema::{EMBEDDED_RESOURCE, MAP_TYPE, MAX_CAUSES, PRESERVE_UNKNOWN_FIELDS, VALIDATIONS, require_type};
use super::subschemas::{Subschema, all_subschemas};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;

const TYPES: &[&str] = &["array", "boolean", "integer", "number", "object", "string"];
const REASONS: &[&str] = &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
/// JSON Schema keywords that Kubernetes does not support.
const UNSUPPORTED: &[&str] = &["$ref", "additionalItems", "definitions", "dependencies", "id", "patternProperties"];

#[derive(Default)]
pub(super) struct KeywordReport {
    pub causes: Vec<Cause>,
    /// A keyword that no structural schema can express, so that its structure cannot be validated.
    pub unsupported: Option<&'static str>,
}

/// Where a schema is, as far as that restricts it.
#[derive(Clone, Copy, Default)]
struct Position {
    is_root: bool,
    /// At or below `apiVersion`, `kind` or `metadata` of a resource.
    is_in_resource_meta: bool,
    /// Why defaults are not allowed.
    no_defaults: Option<&'static str>,
}

impl Position {
    fn of_child(self, parent: &Value, child: &Subschema<'_>) -> Self {
        let mut position = Self { is_root: false, ..self };

        let is_resource = self.is_root || parent.flag(EMBEDDED_RESOURCE);
        if is_resource && matches!(child.name, "apiVersion" | "kind" | "metadata") {
            position.is_in_resource_meta = true;
            if self.is_root {
                position.no_defaults = Some("in top-level apiVersion, kind or metadata");
            }
        }
        if self.is_in_resource_meta && child.keyword == "additionalProperties" {
            position.no_defaults = Some("inside additionalProperties applying to object metadata");
        }

        position
    }
}

pub(super) fn validate(root: &Value, path: &str) -> KeywordReport {
    let mut report = KeywordReport::default();
    report.visit(root, path, Position { is_root: true, ..Position::default() });

    report
}

impl KeywordReport {
    fn visit(&mut self, schema: &Value, path: &str, position: Position) {
        if self.causes.len() >= MAX_CAUSES {
            return;
        }

        self.forbid_unsupported(schema, path);
        self.validate_position(schema, path, position);
        self.validate_types(schema, path);
        lists::validate(schema, path, &mut self.causes);

        for (index, rule) in schema.list(VALIDATIONS).iter().enumerate() {
            self.causes.extend(validate_rule_fields(schema, rule, &format!("{path}.{VALIDATIONS}[{index}]")));
        }
        for child in all_subschemas(schema, path) {
            self.visit(child.schema, &child.path, position.of_child(schema, &child));
        }
    }

    fn forbid(&mut self, path: &str, keyword: &str, detail: &str) {
        self.causes.push(Cause::forbidden(format!("{path}.{keyword}"), detail));
    }

    fn forbid_unsupported(&mut self, schema: &Value, path: &str) {
        for &keyword in UNSUPPORTED.iter().filter(|keyword| schema.has(keyword)) {
            self.forbid(path, keyword, &format!("{keyword} is not supported"));
            self.unsupported = Some(keyword);
        }
        if schema.has("$schema") {
            self.unsupported = Some("$schema");
        }

        if !schema.list("items").is_empty() {
            self.forbid(path, "items", "items must be a schema object and not an array");
            self.unsupported = Some("items");
        }
        if *schema.at(PRESERVE_UNKNOWN_FIELDS) == false {
            let field = format!("{path}.{PRESERVE_UNKNOWN_FIELDS}");
            self.causes.push(Cause::invalid(field, false, "must be true or undefined"));
            self.unsupported = Some(PRESERVE_UNKNOWN_FIELDS);
        }

        if schema.flag("uniqueItems") {
            let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
            self.forbid(path, "uniqueItems", detail);
        }
        if schema.has("properties") && !matches!(schema.at("additionalProperties"), Value::Null | Value::Bool(true)) {
            self.forbid(path, "additionalProperties", "additionalProperties and properties are mutual exclusive");
        }
    }

    fn validate_position(&mut self, schema: &Value, path: &str, position: Position) {
        if let Some(reason) = position.no_defaults.filter(|_| schema.has("default")) {
            self.forbid(path, "default", &format!("must not be set {reason}"));
        }
        if position.is_in_resource_meta && schema.flag(EMBEDDED_RESOURCE) {
            self.forbid(path, EMBEDDED_RESOURCE, "must not be used inside of resource meta");
        }
    }

    fn validate_types(&mut self, schema: &Value, path: &str) {
        if let Some(kind) = schema.at("type").as_str().filter(|kind| !TYPES.contains(kind)) {
            self.causes.push(Cause::not_supported(format!("{path}.type"), kind, TYPES));
        }

        let Some(map_type) = schema.at(MAP_TYPE).as_str() else { return };
        self.causes.extend(require_type(schema, path, "object", &format!("if {MAP_TYPE} is specified")));
        if !matches!(map_type, "atomic" | "granular") {
            self.causes.push(Cause::not_supported(format!("{path}.{MAP_TYPE}"), map_type, &["atomic", "granular"]));
        }
    }
}

/// Validates a rule without compiling its expressions.
fn validate_rule_fields(schema: &Value, rule: &Value, path: &str) -> Vec<Cause> {
    let has_line_breaks = |text: &str| text.trim().contains(['\n', '\r']);
    let is_blank = |text: &str| !text.is_empty() && text.trim().is_empty();
    let mut causes = Vec::new();

    let message = rule.text("message");
    let message_path = format!("{path}.message");
    if rule.text("rule").trim().is_empty() {
        causes.push(Cause::required(format!("{path}.rule"), "rule is not specified"));
    } else if is_blank(message) {
        causes.push(Cause::invalid(message_path, message, "must be non-empty if specified"));
    } else if has_line_breaks(message) {
        causes.push(Cause::invalid(message_path, message, "must not contain line breaks"));
    } else if has_line_breaks(rule.text("rule")) && message.is_empty() {
        causes.push(Cause::required(message_path, "message must be specified if rule contains line breaks"));
    }

    if is_blank(rule.text("messageExpression")) {
        causes.push(Cause::required(format!("{path}.messageExpression"), "must be non-empty if specified"));
    }
    if let Some(reason) = rule.at("reason").as_str().filter(|reason| !REASONS.contains(reason)) {
        causes.push(Cause::not_supported(format!("{path}.reason"), reason, REASONS));
    }

    let field_path = rule.text("fieldPath");
    if field_path.contains(['\n', '\r']) || field_path::resolve(schema, field_path, Notation::DotsAndBrackets).is_none()
    {
        causes.push(Cause::invalid(format!("{path}.fieldPath"), field_path, "must be a valid path"));
    }
    causes
}
