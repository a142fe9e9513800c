//! Validation of a schema's `x-kubernetes-validations` when the CRD is written, including cost estimation.

use super::rules::Rule;
use super::{Structural, sizes};
use raftsman_apimachinery::schema::ListKind;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use raftsman_cel::{Expression, Type};
use serde_json::Value;

/// Maximum estimated cost of one rule per object.
const MAX_RULE_COST: u64 = 10_000_000;
/// Maximum estimated cost of all rules of a schema.
const MAX_SCHEMA_COST: u64 = 100_000_000;
const REASONS: &[&str] = &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Validates the rules of the schema at `path` and of all its descendants.
pub fn validate_rules(schema: &Structural, path: &str) -> Vec<Cause> {
    let mut validator = RuleValidator::default();
    validator.visit_schema(schema, path, Ancestry { cardinality: Some(1), uncorrelatable: None });
    if validator.cost > MAX_SCHEMA_COST {
        let subject = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        validator.causes.push(cost_exceeded(path, subject, validator.cost, MAX_SCHEMA_COST));
    }
    validator.causes
}

#[derive(Default)]
struct RuleValidator {
    causes: Vec<Cause>,
    cost: u64,
}

/// The constraints that the enclosing lists and maps put on a node's rules.
#[derive(Clone, Copy)]
struct Ancestry<'a> {
    /// Maximum number of occurrences of the node in one object. `None` if unbounded.
    cardinality: Option<u64>,
    /// The outermost list without keys. Its items cannot be correlated with their old values.
    uncorrelatable: Option<&'a str>,
}

impl RuleValidator {
    fn visit_schema(&mut self, schema: &Structural, path: &str, ancestry: Ancestry<'_>) {
        if !schema.has_rules {
            return;
        }
        for (at, (rule, json)) in schema.rules().iter().zip(&schema.raw_rules).enumerate() {
            let path = format!("{path}.x-kubernetes-validations[{at}]");
            self.causes.extend(validate_rule_fields(schema, json, &path));
            self.validate_rule(schema, rule, json, &path, ancestry);
        }
        for (name, field) in &schema.fields {
            self.visit_schema(field, &format!("{path}.properties[{name}]"), ancestry);
        }
        let cardinality =
            |limit: Option<u64>| ancestry.cardinality.zip(limit).map(|(outer, limit)| outer.saturating_mul(limit));
        if let Some(items) = &schema.items {
            let uncorrelatable = ancestry.uncorrelatable.or((!matches!(schema.list, ListKind::Map(_))).then_some(path));
            self.visit_schema(
                items,
                &format!("{path}.items"),
                Ancestry { cardinality: cardinality(schema.validation.items.max), uncorrelatable },
            );
        }
        if let Some(entries) = &schema.entries {
            let ancestry = Ancestry { cardinality: cardinality(schema.validation.properties.max), ..ancestry };
            self.visit_schema(entries, &format!("{path}.additionalProperties"), ancestry);
        }
    }

    fn validate_rule(&mut self, schema: &Structural, rule: &Rule, json: &Value, path: &str, ancestry: Ancestry<'_>) {
        let (field, text) = (format!("{path}.rule"), rule.text.as_str());
        let compiled = match &rule.compiled {
            _ if text.trim().is_empty() => return self.causes.push(Cause::required(field, "rule is not specified")),
            Err(detail) => return self.causes.push(Cause::invalid(field, text, detail)),
            Ok(compiled) => compiled,
        };
        if !may_return(compiled, "bool") {
            self.causes.push(Cause::invalid(&field, text, "cel expression must evaluate to a bool"));
        }
        let cost = compiled
            .estimate_cost(schema)
            .saturating_mul(ancestry.cardinality.unwrap_or_else(|| sizes::max_cardinality(schema)));
        self.cost = self.cost.saturating_add(cost);
        if cost > MAX_RULE_COST {
            self.causes.push(cost_exceeded(&field, "estimated rule cost", cost, MAX_RULE_COST));
        }
        match (rule.is_transition_rule(), ancestry.uncorrelatable, json.at("optionalOldSelf").as_bool()) {
            (true, Some(list), _) => {
                let detail =
                    format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {list}");
                self.causes.push(Cause::invalid(field, text, detail));
            }
            (false, _, Some(given)) => {
                let detail = "may not be set if oldSelf is not used in rule";
                self.causes.push(Cause::invalid(format!("{path}.optionalOldSelf"), given, detail));
            }
            _ => {}
        }
        let detail = match &rule.message_expression {
            Some(Err(detail)) => format!("messageExpression {detail}"),
            Some(Ok(expression)) if !may_return(expression, "string") => {
                "messageExpression must evaluate to a string".to_owned()
            }
            _ => return,
        };
        self.causes.push(Cause::invalid(format!("{path}.messageExpression"), json.text("messageExpression"), detail));
    }
}

fn may_return(expression: &Expression, kind: &str) -> bool {
    matches!(expression.result_type(), Type::Dyn | Type::Unresolved) || expression.check_result_type(&[kind]).is_ok()
}

/// Validates the fields of a rule that are not expressions.
fn validate_rule_fields(schema: &Structural, rule: &Value, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let has_line_breaks = |text: &str| text.trim().contains(['\n', '\r']);
    let (field, message) = (format!("{path}.message"), rule.text("message"));
    if message.is_empty() {
        if has_line_breaks(rule.text("rule")) && rule.text("messageExpression").is_empty() {
            causes.push(Cause::required(field, "message must be specified if rule contains line breaks"));
        }
    } else if message.trim().is_empty() {
        causes.push(Cause::invalid(field, message, "must be non-empty if specified"));
    } else if has_line_breaks(message) {
        causes.push(Cause::invalid(field, message, "must not contain line breaks"));
    }
    if let Some(reason) = rule.at("reason").as_str().filter(|reason| !REASONS.contains(reason)) {
        causes.push(Cause::not_supported(format!("{path}.reason"), reason, REASONS));
    }
    let field_path = rule.text("fieldPath");
    if !field_path.is_empty() && schema.at_path(field_path).is_none() {
        causes.push(Cause::invalid(format!("{path}.fieldPath"), field_path, "must be a valid path"));
    }
    causes
}

fn cost_exceeded(path: &str, subject: &str, cost: u64, limit: u64) -> Cause {
    let factor = match cost as f64 / limit as f64 {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    let advice = "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared";
    Cause::forbidden(path, format!("{subject} exceeds budget by factor of {factor} ({advice})"))
}
