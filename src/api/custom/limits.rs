//! What a schema asks of values beyond their type, in the words of Kubernetes' own validation.

use super::earlier::Earlier;
use super::{Structural, Type, fill, formats, rules};
use crate::bounds::child_path;
use crate::cause::invalid_each;
use crate::cel::Pattern;
use crate::status::Cause;
use crate::value::At;
use crate::{format, metadata};
use serde_json::{Number, Value};
use std::collections::HashSet;
use std::sync::OnceLock;

/// Lists are compared item by item up to this many; longer ones by their text.
const TOLD_MOST: usize = 100;

/// The validations of one place.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    pub(super) required: Vec<String>,
    pub(super) values: Vec<Value>,
    format: String,
    /// As it is written, and compiled once a value needs it.
    pattern: Option<(String, OnceLock<Option<Pattern>>)>,
    least: Option<(Number, bool)>,
    most: Option<(Number, bool)>,
    multiple_of: Option<Number>,
    /// Fewest and most: letters of a string, items of a list, entries of an object.
    pub(super) length: Range,
    pub(super) items: Range,
    pub(super) entries: Range,
    unique: bool,
    all: Vec<Structural>,
    any: Vec<Structural>,
    one: Vec<Structural>,
    not: Option<Box<Structural>>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Range {
    least: Option<u64>,
    pub most: Option<u64>,
}

impl Range {
    fn read(json: &Value, least: &str, most: &str) -> Self {
        let bound = |field: &str| json.get(field).and_then(Value::as_u64);
        Self { least: bound(least), most: bound(most) }
    }
}

impl Limits {
    /// `format`.
    pub(super) fn format(&self) -> &str {
        &self.format
    }

    pub(super) fn read(json: &Value) -> Self {
        let list = |field: &str| json.list(field).iter().map(Structural::read).collect();
        let number = |field: &str| json.get(field).and_then(Value::as_number).cloned();
        let bound = |field: &str, exclusive: &str| number(field).map(|bound| (bound, json.flag(exclusive)));
        let pattern = Some(json.text("pattern")).filter(|pattern| !pattern.is_empty());
        Self {
            required: json.list("required").iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            values: json.list("enum").to_vec(),
            format: json.text("format").to_owned(),
            pattern: pattern.map(|pattern| (pattern.to_owned(), OnceLock::new())),
            least: bound("minimum", "exclusiveMinimum"),
            most: bound("maximum", "exclusiveMaximum"),
            multiple_of: number("multipleOf"),
            length: Range::read(json, "minLength", "maxLength"),
            items: Range::read(json, "minItems", "maxItems"),
            entries: Range::read(json, "minProperties", "maxProperties"),
            unique: json.flag("uniqueItems") || json.text("x-kubernetes-list-type") == "set",
            all: list("allOf"),
            any: list("anyOf"),
            one: list("oneOf"),
            not: json.get("not").map(|not| Box::new(Structural::read(not))),
        }
    }
}

fn cause(reason: &str, field: &str, message: String) -> Cause {
    Cause { reason: reason.to_owned(), message, field: field.to_owned() }
}

/// What is wrong with a value and all within it.
pub fn faults(schema: &Structural, value: &Value, path: &str) -> Vec<Cause> {
    let mut found = Vec::new();
    judge(schema, value, None, path, &mut found);
    found
}

/// What is wrong with the default of a schema. `pruned`: fields that the schema does not name would go.
pub fn default_faults(schema: &Structural, pruned: bool) -> Vec<Cause> {
    let Some(default) = &schema.default else { return Vec::new() };
    let mut unknown = Vec::new();
    fill::prune(schema, &mut default.clone(), "", &mut unknown);
    if pruned && !unknown.is_empty() {
        return vec![Cause::invalid("", default.clone(), "must not have unknown fields")];
    }
    let found = faults(schema, default, "");
    if found.is_empty() { rules::judge_at(schema, default, "") } else { found }
}

/// What is wrong with the parts of an object that are not as they were: a schema may have become stricter since (ratcheting).
pub(super) fn new_faults(schema: &Structural, object: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut found = Vec::new();
    judge(schema, object, old, "", &mut found);
    found
}

fn judge(schema: &Structural, value: &Value, old: Option<&Value>, path: &str, found: &mut Vec<Cause>) {
    if found.len() >= TOLD_MOST || old == Some(value) || value.is_null() && schema.nullable {
        return;
    }
    if !fits(schema.kind, value) {
        let (have, wanted) = (type_name(value), schema.kind.word());
        let message = format!("Invalid value: {have:?}: {path} in body must be of type {wanted}: {have:?}");
        found.push(cause("FieldValueTypeInvalid", path, message));
        return;
    }
    let limits = &schema.limits;
    let wrong = |words: String| Cause::invalid(path, value.clone(), format!("{path} in body {words}"));
    if !limits.values.is_empty() && !limits.values.iter().any(|one| same(one, value)) {
        let listed: Vec<String> = limits.values.iter().map(|one| format!("{:?}", shown(one))).collect();
        let message = format!("Unsupported value: {value}: supported values: {}", listed.join(", "));
        found.push(cause("FieldValueNotSupported", path, message));
    }
    match value {
        Value::String(text) => match limits.length.most.filter(|most| text.chars().count() as u64 > *most) {
            Some(most) => found.push(Cause::too_long(path, usize::try_from(most).unwrap_or(usize::MAX))),
            None => found.extend(of_text(limits, text).into_iter().map(wrong)),
        },
        Value::Number(number) => found.extend(of_number(limits, number).into_iter().map(wrong)),
        Value::Array(items) => {
            found.extend(of_size(limits.items, items.len(), path, "items", found.len()));
            if limits.unique
                && let Some(again) = twice(items)
            {
                found.push(Cause::duplicate(format!("{path}[{again}]"), items.get(again).cloned().unwrap_or_default()));
            }
            let earlier = Earlier::of(schema, old);
            for (at, item) in items.iter().enumerate() {
                if let Some(schema) = &schema.items {
                    judge(schema, item, earlier.item(item), &format!("{path}[{at}]"), found);
                }
            }
            keys_are_unique(schema, items, path, found);
        }
        Value::Object(map) => {
            found.extend(of_size(limits.entries, map.len(), path, "properties", found.len()));
            // The object itself is judged as that of every kind.
            if schema.embedded && !path.is_empty() {
                found.extend(of_embedded(value, path));
            }
            for name in limits.required.iter().filter(|name| !map.contains_key(*name)) {
                found.push(Cause::required(child_path(path, name), ""));
            }
            for (name, inner) in map {
                if schema.embedded_field(name).is_none()
                    && let Some(schema) = schema.fields.get(name).or(schema.entries.as_deref())
                {
                    judge(schema, inner, old.and_then(|old| old.get(name)), &child_path(path, name), found);
                }
            }
        }
        Value::Bool(_) | Value::Null => {}
    }
    alternatives(limits, value, path, found);
}

/// What is wrong with a whole object within another.
fn of_embedded(object: &Value, path: &str) -> Vec<Cause> {
    let at = |field: &str| child_path(path, field);
    let mut found = match object.text("apiVersion") {
        "" => vec![Cause::required(at("apiVersion"), "")],
        version if version.matches('/').count() > 1 => {
            vec![Cause::invalid(at("apiVersion"), version, format!("unexpected GroupVersion string: {version}"))]
        }
        _ => Vec::new(),
    };
    match object.text("kind") {
        "" => found.push(Cause::required(at("kind"), "")),
        kind => found.extend(invalid_each(&at("kind"), kind, format::dns_1035_label(&kind.to_lowercase()))),
    }
    let name = object.text("metadata.name");
    if !name.is_empty() {
        found.extend(invalid_each(&at("metadata.name"), name, format::path_segment(name)));
    }
    found.extend(metadata::labels(object.at("metadata.labels"), &at("metadata.labels")));
    found.extend(metadata::annotations(object.at("metadata.annotations"), &at("metadata.annotations")));
    found
}

/// `allOf`, `anyOf`, `oneOf` and `not`.
fn alternatives(limits: &Limits, value: &Value, path: &str, found: &mut Vec<Cause>) {
    let holds = |schema: &&Structural| faults(schema, value, path).is_empty();
    let refuse = |words: &str| Cause::invalid(path, "", format!("{path:?} must {words}"));
    for schema in &limits.all {
        judge(schema, value, None, path, found);
    }
    if !limits.any.is_empty() && !limits.any.iter().any(|schema| holds(&schema)) {
        found.push(refuse("validate at least one schema (anyOf)"));
    }
    if !limits.one.is_empty() {
        match limits.one.iter().filter(holds).count() {
            1 => {}
            0 => found.push(refuse("validate one and only one schema (oneOf). Found none valid")),
            count => {
                let words = format!("validate one and only one schema (oneOf). Found {count} valid alternatives");
                found.push(refuse(&words));
            }
        }
    }
    if limits.not.as_deref().is_some_and(|schema| holds(&schema)) {
        found.push(refuse("not validate the schema (not)"));
    }
}

fn fits(kind: Type, value: &Value) -> bool {
    match kind {
        Type::Any => true,
        Type::Object => value.is_object(),
        Type::Array => value.is_array(),
        Type::String => value.is_string(),
        Type::Boolean => value.is_boolean(),
        Type::Number => value.is_number(),
        Type::Integer => is_whole(value),
        Type::IntOrString => value.is_string() || is_whole(value),
    }
}

fn is_whole(value: &Value) -> bool {
    value.is_i64() || value.as_f64().is_some_and(|number| number.fract() == 0.0 && number.abs() < i64::MAX as f64)
}

/// Fractions are not exact: 0.3 divided by 0.1 is just below 3.
fn is_multiple(value: f64, factor: f64) -> bool {
    let times = value / factor;
    let slack = if factor.fract() == 0.0 { 0.0 } else { times.abs() * 1e-9 };
    (times - times.round()).abs() <= slack
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) if is_whole(value) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Strings as they are, all else as JSON.
fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// 1 and 1.0 are one number.
fn same(one: &Value, other: &Value) -> bool {
    one == other || matches!((one.as_f64(), other.as_f64()), (Some(one), Some(other)) if one.total_cmp(&other).is_eq())
}

fn of_text(limits: &Limits, text: &str) -> Vec<String> {
    let mut out = Vec::new();
    let length = text.chars().count() as u64;
    if let Some(least) = limits.length.least.filter(|least| length < *least) {
        out.push(format!("should be at least {least} chars long"));
    }
    if let Some((pattern, compiled)) = &limits.pattern
        && let Some(compiled) = compiled.get_or_init(|| Pattern::of_schema(pattern).ok())
        && !compiled.is_match(text)
    {
        out.push(format!("should match '{pattern}'"));
    }
    if !formats::holds(&limits.format, text) {
        out.push(format!("must be of type {}: {text:?}", limits.format));
    }
    out
}

fn of_number(limits: &Limits, number: &Number) -> Vec<String> {
    let mut out = Vec::new();
    let value = number.as_f64().unwrap_or_default();
    if let Some((most, exclusive)) = &limits.most {
        let bound = most.as_f64().unwrap_or(f64::MAX);
        if value > bound || *exclusive && value >= bound {
            out.push(format!("should be less than {}{most}", if *exclusive { "" } else { "or equal to " }));
        }
    }
    if let Some((least, exclusive)) = &limits.least {
        let bound = least.as_f64().unwrap_or(f64::MIN);
        if value < bound || *exclusive && value <= bound {
            out.push(format!("should be greater than {}{least}", if *exclusive { "" } else { "or equal to " }));
        }
    }
    if let Some(factor) = &limits.multiple_of
        && let Some(factor) = factor.as_f64().filter(|factor| *factor != 0.0)
        && !is_multiple(value, factor)
    {
        out.push(format!("should be a multiple of {factor}"));
    }
    out
}

fn of_size(range: Range, have: usize, path: &str, what: &str, told: usize) -> Option<Cause> {
    let count = have as u64;
    if told >= TOLD_MOST {
        return None;
    }
    if let Some(most) = range.most.filter(|most| count > *most) {
        return Some(Cause::too_many(path, have, usize::try_from(most).unwrap_or(usize::MAX)));
    }
    let least = range.least.filter(|least| count < *least)?;
    Some(Cause::invalid(path, have, format!("{path} in body should have at least {least} {what}")))
}

/// The place of the first item that stood before.
fn twice(items: &[Value]) -> Option<usize> {
    let mut seen = HashSet::new();
    items.iter().position(|item| !seen.insert(item.to_string()))
}

/// Items of a map-like list have keys of their own.
fn keys_are_unique(schema: &Structural, items: &[Value], path: &str, found: &mut Vec<Cause>) {
    if schema.keys.is_empty() || found.len() >= TOLD_MOST {
        return;
    }
    let mut seen = HashSet::new();
    for (at, item) in items.iter().enumerate() {
        let keys: serde_json::Map<String, Value> =
            schema.keys.iter().filter_map(|key| Some((key.clone(), item.get(key)?.clone()))).collect();
        let keys = Value::Object(keys);
        if !seen.insert(keys.to_string()) && found.len() < TOLD_MOST {
            found.push(Cause::duplicate(format!("{path}[{at}]"), keys));
        }
    }
}
