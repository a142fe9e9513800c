//! Schemas that Kubernetes takes and refuses. Each verdict is that of a server of 1.34.

use super::schema;
use crate::kinds::strategy_tests::yaml;
use serde_json::json;

/// What is said of a schema with one field.
fn told(field: &str) -> String {
    let causes = schema::root(&json!({ "type": "object", "properties": { "f": yaml(field) } }), "", false);
    causes.iter().map(|cause| format!("{}: {}\n", cause.field, cause.message)).collect()
}

fn with_rule(schema: &str, rule: &str) -> String {
    told(&format!("{{{schema}, x-kubernetes-validations: [{{{rule}}}]}}"))
}

#[track_caller]
fn check(told: &str, words: &str) {
    assert!(told.contains(words) && told.is_empty() == words.is_empty(), "expected {words:?}, found {told:?}");
}

#[test]
fn structure_is_said_once_and_outside_of_junctors() {
    let keyed = "type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [a]";
    for (field, words) in [
        (r"{type: string, pattern: '^[\w-.]{1,1000}\Q.\E$'}", ""),
        ("{x-kubernetes-int-or-string: true, allOf: [{anyOf: [{type: integer}, {type: string}]}, {pattern: a}]}", ""),
        ("{type: object, anyOf: [{properties: {z: {minimum: 1}}}]}", ""),
        ("{type: object, anyOf: [{type: object}]}", "anyOf[0].type: Forbidden: must be empty to be structural"),
        ("{type: object, patternProperties: {a: {type: string}}}", "patternProperties is not supported"),
        ("{type: object, x-kubernetes-embedded-resource: true}", "properties: Required value"),
        ("{type: string, x-kubernetes-list-type: set}", "must be array if"),
        ("{type: array, x-kubernetes-list-type: set, items: {type: object}}", "must be atomic as item"),
        (
            &format!("{{{keyed}, items: {{type: object, required: [a], properties: {{a: {{type: object}}}}}}}}"),
            "scalar",
        ),
        ("{type: object, properties: {a: {type: string}}, default: {b: 1}}", "must not have unknown fields"),
    ] {
        check(&told(field), words);
    }
    assert_eq!(schema::root(&yaml("{x-kubernetes-preserve-unknown-fields: true}"), "", true), []);
}

#[test]
fn a_rule_that_cannot_work_is_refused() {
    for (schema, rule, words) in [
        ("type: string", "rule: self", "must evaluate to a bool"),
        ("type: string", "rule: 'true', messageExpression: '1'", "must evaluate to a string"),
        ("type: string", "rule: 'true', messageExpression: self.x", "messageExpression compilation failed"),
        ("type: string", "rule: 'true', reason: Some", "reason: Unsupported value"),
        ("type: string", "rule: 'true', fieldPath: .a", "must be a valid path"),
        ("type: object, properties: {a.b: {type: string}}", "rule: 'true', fieldPath: \"['a.b']\"", ""),
        ("type: string", "rule: 'true', optionalOldSelf: true", "may not be set if oldSelf is not used"),
        ("type: string, default: a", "rule: self != 'a'", "default: Invalid value"),
    ] {
        check(&with_rule(schema, rule), words);
    }
    let unkeyed =
        "{type: array, maxItems: 3, items: {type: integer, x-kubernetes-validations: [{rule: self == oldSelf}]}}";
    check(&told(unkeyed), "uncorrelatable portion of the schema within .properties[f]");
}

#[test]
fn a_rule_that_may_cost_too_much_is_refused_until_its_values_have_limits() {
    let (pairs, search) = ("self.all(s, self.exists(t, t == s))", "self.all(s, s.matches('^a'))");
    for (schema, rule, words) in [
        ("items: {type: integer}", "self.all(s, s > 1)", ""),
        ("items: {type: integer}", pairs, "by factor of more than 100x"),
        ("maxItems: 2000, items: {type: integer}", pairs, "by factor of 2.4x"),
        ("maxItems: 1000, items: {type: integer}", pairs, ""),
        ("items: {type: string}", search, "estimated rule cost exceeds budget"),
        ("maxItems: 10, items: {type: string}", search, ""),
        ("items: {type: string}", "self.all(s, s in self)", "estimated rule cost exceeds budget"),
    ] {
        check(&with_rule(&format!("type: array, {schema}"), &format!("rule: {rule:?}")), words);
    }
    let each = |limit: &str| {
        let rules = "x-kubernetes-validations: [{rule: self.contains('a')}]";
        told(&format!("{{type: array, items: {{type: string, {limit} {rules}}}}}"))
    };
    check(&each(""), "estimated rule cost exceeds budget");
    check(&each("enum: [a, b],"), "");
}
