//! Schemas that Kubernetes accepts or rejects. Each expected result is that of kube-apiserver 1.36.

use crate::kinds::crd::schema;
use crate::kinds::tests::strategy::yaml;
use serde_json::json;

/// Returns the validation errors of a schema with a single field.
fn field_errors(field: &str) -> String {
    let causes = schema::validate_root(&json!({ "type": "object", "properties": { "f": yaml(field) } }), "", false);
    causes.iter().map(|cause| format!("{}: {}\n", cause.field, cause.message)).collect()
}

fn with_rule(schema: &str, rule: &str) -> String {
    field_errors(&format!("{{{schema}, x-kubernetes-validations: [{{{rule}}}]}}"))
}

#[track_caller]
fn check(errors: &str, expected: &str) {
    assert!(
        errors.contains(expected) && errors.is_empty() == expected.is_empty(),
        "expected {expected:?}, found {errors:?}"
    );
}

#[test]
fn schema_must_be_structural() {
    let keyed = "type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [a]";

    for (field, expected) in [
        (r"{type: string, pattern: '^[\w-.]{1,1000}\Q.\E$'}", ""),
        ("{x-kubernetes-int-or-string: true, allOf: [{anyOf: [{type: integer}, {type: string}]}, {pattern: a}]}", ""),
        ("{type: object, anyOf: [{properties: {z: {minimum: 1}}}]}", ""),
        ("{type: string, pattern: 'a{1001}'}", "invalid repeat count"),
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
        ("{type: object, additionalProperties: {type: integer, default: a}}", ""),
        ("{x-kubernetes-int-or-string: true, oneOf: [{type: integer}, {type: string}]}", "oneOf[0].type: Forbidden"),
        ("{type: object, not: {properties: {metadata: {}}}}", "must not be specified in a nested context"),
        (&format!("{{{keyed}, items: {{type: string}}}}"), "items.type: Invalid value"),
    ] {
        check(&field_errors(field), expected);
    }

    assert_eq!(schema::validate_root(&yaml("{x-kubernetes-preserve-unknown-fields: true}"), "", true), []);
}

#[test]
fn rejects_invalid_rules() {
    for (schema, rule, expected) in [
        ("type: string", "rule: self", "must evaluate to a bool"),
        ("type: string", "rule: 'true', messageExpression: '1'", "must evaluate to a string"),
        ("type: string", "rule: 'true', messageExpression: self.x", "messageExpression compilation failed"),
        ("type: string", "rule: 'true', reason: Some", "reason: Unsupported value"),
        ("type: string", "rule: 'true', fieldPath: .a", "must be a valid path"),
        ("type: object, properties: {a.b: {type: string}}", "rule: 'true', fieldPath: \"['a.b']\"", ""),
        ("type: string", "rule: 'true', optionalOldSelf: true", "may not be set if oldSelf is not used"),
        ("type: string, default: a", "rule: self != 'a'", "default: Invalid value"),
        ("type: integer, default: 1", "rule: self > oldSelf", "default: Invalid value"),
        ("type: integer, default: 1", "rule: oldSelf.hasValue(), optionalOldSelf: true", "default: Invalid value"),
        ("type: object, additionalProperties: true", "rule: has(self.a)", "undefined field 'a'"),
        ("x-kubernetes-int-or-string: true", "rule: self", "must evaluate to a bool"),
        ("x-kubernetes-preserve-unknown-fields: true", "rule: 'true'", "that have a type"),
        (
            "type: integer",
            "rule: 'true', messageExpression: \"'a' + string(self)\"",
            "estimated messageExpression cost",
        ),
    ] {
        check(&with_rule(schema, rule), expected);
    }

    let unkeyed =
        "{type: array, maxItems: 3, items: {type: integer, x-kubernetes-validations: [{rule: self == oldSelf}]}}";
    check(&field_errors(unkeyed), "uncorrelatable portion of the schema within .properties[f]");
}

#[test]
fn rejects_expensive_rules_unless_values_are_bounded() {
    let pairs = "self.all(s, self.exists(t, t == s))";
    let search = "self.all(s, s.matches('^a'))";

    for (schema, rule, expected) in [
        ("items: {type: integer}", "self.all(s, s > 1)", ""),
        ("items: {type: integer}", pairs, "by factor of more than 100x"),
        ("maxItems: 2000, items: {type: integer}", pairs, "by factor of 2.4x"),
        ("maxItems: 1000, items: {type: integer}", pairs, ""),
        ("items: {type: string}", search, "estimated rule cost exceeds budget"),
        ("maxItems: 10, items: {type: string}", search, ""),
        ("items: {type: string}", "self.all(s, s in self)", "estimated rule cost exceeds budget"),
    ] {
        check(&with_rule(&format!("type: array, {schema}"), &format!("rule: {rule:?}")), expected);
    }

    let each = |limit: &str| {
        let rules = "x-kubernetes-validations: [{rule: self.contains('a')}]";
        field_errors(&format!("{{type: array, items: {{type: string, {limit} {rules}}}}}"))
    };
    check(&each(""), "estimated rule cost exceeds budget");
    check(&each("enum: [a, b],"), "");
}

#[test]
fn estimated_costs_match_upstream() {
    let fields =
        "{s: {type: string, maxLength: 20}, l: {type: array, maxItems: 3, items: {type: string, maxLength: 5}}}";

    for (rule, cost) in [
        ("has(self.s) && self.s == 'a'", 4),
        ("self.s.lowerAscii().matches('^[a-z]+$')", 28),
        ("self.s.split('.', 2).all(part, part.contains('a'))", 27),
        ("self.l.exists_one(item, item.startsWith('a'))", 16),
        ("self.l.filter(item, item != '').size() < 2", 57),
        ("self.l.join('-').size() < 9", 11),
        ("isQuantity(self.s)", 10),
    ] {
        // A rule that is evaluated ten million times exceeds the limit by a factor of its cost.
        let item = format!("{{type: object, properties: {fields}, x-kubernetes-validations: [{{rule: {rule:?}}}]}}");
        let errors = field_errors(&format!("{{type: array, maxItems: 10000000, items: {item}}}"));

        check(&errors, &format!("estimated rule cost exceeds budget by factor of {cost}.0x"));
    }
}
