//! Compiles a schema's `x-kubernetes-validations` when the CRD is written, and limits their estimated cost.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/compilation.go`
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation/validation.go`

use super::rules::Rule;
use super::{Structural, sizes};
use raftsman_apimachinery::schema::ListKind;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::cmp::Reverse;

/// Maximum estimated cost of one rule per object.
const MAX_RULE_COST: u64 = 10_000_000;
/// Maximum estimated cost of all rules of a schema.
const MAX_SCHEMA_COST: u64 = 100_000_000;
/// How many of the most expensive rules are named if the schema costs too much.
const NAMED_CONTRIBUTORS: usize = 4;

/// Validates the rules of the schema at `path` and of all its descendants. As upstream, skips those of a node that has one of
/// the `schema_errors` at or below it.
pub fn validate_rules(schema: &Structural, path: &str, schema_errors: &[Cause]) -> Vec<Cause> {
    let mut validator = RuleValidator { schema_errors, causes: Vec::new(), costs: Vec::new() };
    validator.visit_schema(schema, path, Ancestry { cardinality: Some(1), uncorrelatable: None });
    validator.limit_total_cost(path);

    validator.causes
}

struct RuleValidator<'a> {
    schema_errors: &'a [Cause],
    causes: Vec<Cause>,
    /// The estimated cost of each expression, and its field.
    costs: Vec<(u64, String)>,
}

/// The constraints that the enclosing lists and maps put on a node's rules.
#[derive(Clone, Copy)]
struct Ancestry<'a> {
    /// Maximum number of occurrences of the node in one object. `None` if unbounded.
    cardinality: Option<u64>,
    /// The outermost list without keys. Its items cannot be correlated with their old values.
    uncorrelatable: Option<&'a str>,
}

impl Ancestry<'_> {
    fn repeated(self, limit: Option<u64>) -> Self {
        let cardinality = self.cardinality.zip(limit).map(|(outer, limit)| outer.saturating_mul(limit));
        Self { cardinality, ..self }
    }
}

impl RuleValidator<'_> {
    fn visit_schema(&mut self, schema: &Structural, path: &str, ancestry: Ancestry<'_>) {
        if !schema.has_rules {
            return;
        }

        self.validate_own_rules(schema, path, ancestry);

        let of_fields =
            if schema.entries.is_some() { ancestry.repeated(schema.validation.properties.max) } else { ancestry };
        for (name, field) in &schema.fields {
            self.visit_schema(field, &format!("{path}.properties[{name}]"), of_fields);
        }
        if let Some(entries) = &schema.entries {
            self.visit_schema(entries, &format!("{path}.additionalProperties"), of_fields);
        }

        if let Some(items) = &schema.items {
            let uncorrelatable = ancestry.uncorrelatable.or((!matches!(schema.list, ListKind::Map(_))).then_some(path));
            let of_items = Ancestry { uncorrelatable, ..ancestry.repeated(schema.validation.items.max) };
            self.visit_schema(items, &format!("{path}.items"), of_items);
        }
    }

    fn validate_own_rules(&mut self, schema: &Structural, path: &str, ancestry: Ancestry<'_>) {
        let is_within = |cause: &Cause| cause.field.strip_prefix(path).is_some_and(|rest| rest.starts_with('.'));
        if schema.raw_rules.is_empty() || self.schema_errors.iter().any(is_within) {
            return;
        }

        let field = format!("{path}.x-kubernetes-validations");
        if !schema.is_typed() {
            return self
                .causes
                .push(Cause::forbidden(field, "rules require a value, items and entries that have a type"));
        }

        for (index, (rule, json)) in schema.rules().iter().zip(&schema.raw_rules).enumerate() {
            self.validate_rule(schema, rule, json, &format!("{field}[{index}]"), ancestry);
        }
    }

    fn validate_rule(&mut self, schema: &Structural, rule: &Rule, json: &Value, path: &str, ancestry: Ancestry<'_>) {
        let field = format!("{path}.rule");
        let text = rule.text.as_str();

        let compiled = match &rule.compiled {
            Ok(expression) if expression.check_result_type(&["bool"]).is_ok() => Ok(expression),
            Ok(_) => Err("cel expression must evaluate to a bool"),
            Err(detail) => Err(detail.as_str()),
        };
        match compiled {
            Ok(expression) => {
                let cardinality = ancestry.cardinality.unwrap_or_else(|| sizes::max_cardinality(schema));
                self.add_cost(
                    &field,
                    "estimated rule cost",
                    expression.estimate_cost(schema).saturating_mul(cardinality),
                );
                self.validate_message_expression(schema, rule, json, path);
            }
            Err(detail) => self.causes.push(Cause::invalid(&field, text, detail)),
        }

        let uses_old_self = compiled.is_ok() && rule.is_transition_rule();
        match (uses_old_self, ancestry.uncorrelatable, json.at("optionalOldSelf").as_bool()) {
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
    }

    fn validate_message_expression(&mut self, schema: &Structural, rule: &Rule, json: &Value, path: &str) {
        let field = format!("{path}.messageExpression");

        let detail = match &rule.message_expression {
            None => return,
            Some(Ok(expression)) if expression.check_result_type(&["string"]).is_ok() => {
                return self.add_cost(&field, "estimated messageExpression cost", expression.estimate_cost(schema));
            }
            Some(Ok(_)) => "messageExpression must evaluate to a string".to_owned(),
            Some(Err(detail)) => format!("messageExpression {detail}"),
        };
        self.causes.push(Cause::invalid(field, json.text("messageExpression"), detail));
    }

    fn add_cost(&mut self, field: &str, subject: &str, cost: u64) {
        if cost > MAX_RULE_COST {
            self.causes.push(cost_exceeded(field, subject, cost, MAX_RULE_COST));
        }

        self.costs.push((cost, field.to_owned()));
    }

    fn limit_total_cost(&mut self, path: &str) {
        let total = self.costs.iter().fold(0, |sum: u64, (cost, _)| sum.saturating_add(*cost));
        if total <= MAX_SCHEMA_COST {
            return;
        }

        self.costs.retain(|(cost, _)| *cost >= MAX_SCHEMA_COST / 100);
        self.costs.sort_by_key(|(cost, _)| Reverse(*cost));
        for (_, field) in self.costs.iter().take(NAMED_CONTRIBUTORS) {
            let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            self.causes.push(Cause::forbidden(field, detail));
        }

        let subject = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        self.causes.push(cost_exceeded(path, subject, total, MAX_SCHEMA_COST));
    }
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
