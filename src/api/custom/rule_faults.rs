//! What is wrong with the rules of a schema themselves, said when it is written.

use super::rules::Rule;
use super::{Structural, sizes};
use crate::cel::{Expression, Type};
use crate::schema::ListKind;
use crate::status::Cause;
use crate::value::At;
use serde_json::Value;

/// Most that one rule may be estimated to cost in one object.
const RULE_MOST: u64 = 10_000_000;
/// The same for all rules of a schema.
const SCHEMA_MOST: u64 = 100_000_000;
const REASONS: &[&str] = &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// What is wrong with the rules of a schema that stands at a path, and with those below it.
pub fn rule_faults(schema: &Structural, path: &str) -> Vec<Cause> {
    let mut check = Check::default();
    check.schema(schema, path, Within { times: Some(1), unkeyed: None });
    if check.cost > SCHEMA_MOST {
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        check.found.push(too_costly(path, what, check.cost, SCHEMA_MOST));
    }
    check.found
}

#[derive(Default)]
struct Check {
    found: Vec<Cause>,
    cost: u64,
}

/// What the lists and maps around a place mean for its rules.
#[derive(Clone, Copy)]
struct Within<'a> {
    /// How often the place can be in one object; `None` if nothing limits that.
    times: Option<u64>,
    /// The outermost list whose items have no keys: what they were before a change cannot be told.
    unkeyed: Option<&'a str>,
}

impl Check {
    fn schema(&mut self, schema: &Structural, path: &str, within: Within<'_>) {
        if !schema.has_rules {
            return;
        }
        for (at, (rule, json)) in schema.rules().iter().zip(&schema.texts).enumerate() {
            let path = format!("{path}.x-kubernetes-validations[{at}]");
            self.found.extend(fields(schema, json, &path));
            self.rule(schema, rule, json, &path, within);
        }
        for (name, field) in &schema.fields {
            self.schema(field, &format!("{path}.properties[{name}]"), within);
        }
        let times = |most: Option<u64>| within.times.zip(most).map(|(outer, most)| outer.saturating_mul(most));
        if let Some(items) = &schema.items {
            let unkeyed = within.unkeyed.or((!matches!(schema.list, ListKind::Map(_))).then_some(path));
            self.schema(items, &format!("{path}.items"), Within { times: times(schema.limits.items.most), unkeyed });
        }
        if let Some(entries) = &schema.entries {
            let within = Within { times: times(schema.limits.entries.most), ..within };
            self.schema(entries, &format!("{path}.additionalProperties"), within);
        }
    }

    fn rule(&mut self, schema: &Structural, rule: &Rule, json: &Value, path: &str, within: Within<'_>) {
        let (field, text) = (format!("{path}.rule"), rule.text.as_str());
        let compiled = match &rule.compiled {
            _ if text.trim().is_empty() => return self.found.push(Cause::required(field, "rule is not specified")),
            Err(why) => return self.found.push(Cause::invalid(field, text, why)),
            Ok(compiled) => compiled,
        };
        if !may_give(compiled, "bool") {
            self.found.push(Cause::invalid(&field, text, "cel expression must evaluate to a bool"));
        }
        let cost = compiled.estimate(schema).saturating_mul(within.times.unwrap_or_else(|| sizes::count_most(schema)));
        self.cost = self.cost.saturating_add(cost);
        if cost > RULE_MOST {
            self.found.push(too_costly(&field, "estimated rule cost", cost, RULE_MOST));
        }
        match (rule.is_about_changes(), within.unkeyed, json.at("optionalOldSelf").as_bool()) {
            (true, Some(list), _) => {
                let why = format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {list}");
                self.found.push(Cause::invalid(field, text, why));
            }
            (false, _, Some(given)) => {
                let why = "may not be set if oldSelf is not used in rule";
                self.found.push(Cause::invalid(format!("{path}.optionalOldSelf"), given, why));
            }
            _ => {}
        }
        let why = match &rule.words {
            Some(Err(why)) => format!("messageExpression {why}"),
            Some(Ok(words)) if !may_give(words, "string") => "messageExpression must evaluate to a string".to_owned(),
            _ => return,
        };
        self.found.push(Cause::invalid(format!("{path}.messageExpression"), json.text("messageExpression"), why));
    }
}

fn may_give(expression: &Expression, kind: &str) -> bool {
    matches!(expression.result(), Type::Dyn | Type::Open) || expression.must_give(&[kind]).is_ok()
}

/// The fields of a rule that are no expressions.
fn fields(schema: &Structural, rule: &Value, path: &str) -> Vec<Cause> {
    let mut found = Vec::new();
    let has_lines = |text: &str| text.trim().contains(['\n', '\r']);
    let (field, message) = (format!("{path}.message"), rule.text("message"));
    if message.is_empty() {
        if has_lines(rule.text("rule")) && rule.text("messageExpression").is_empty() {
            found.push(Cause::required(field, "message must be specified if rule contains line breaks"));
        }
    } else if message.trim().is_empty() {
        found.push(Cause::invalid(field, message, "must be non-empty if specified"));
    } else if has_lines(message) {
        found.push(Cause::invalid(field, message, "must not contain line breaks"));
    }
    if let Some(reason) = rule.at("reason").as_str().filter(|reason| !REASONS.contains(reason)) {
        found.push(Cause::not_supported(format!("{path}.reason"), reason, REASONS));
    }
    let named = rule.text("fieldPath");
    if !named.is_empty() && schema.by_path(named).is_none() {
        found.push(Cause::invalid(format!("{path}.fieldPath"), named, "must be a valid path"));
    }
    found
}

fn too_costly(path: &str, what: &str, cost: u64, most: u64) -> Cause {
    let factor = match cost as f64 / most as f64 {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    let advice = "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared";
    Cause::forbidden(path, format!("{what} exceeds budget by factor of {factor} ({advice})"))
}
