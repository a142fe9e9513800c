//! Validation rules that a schema has in CEL (`x-kubernetes-validations`).

use super::earlier::Earlier;
use super::{Structural, Type, sizes};
use crate::bounds::{MAX_REPORTED, child_path, truncated};
use crate::cel::{self, Budget, Environment, Expression, Fault, Inputs, Items, Kind};
use crate::schema::ListKind;
use crate::status::Cause;
use crate::value::At;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// One rule.
#[derive(Debug, Clone)]
pub struct Rule {
    pub(super) text: String,
    message: String,
    reason: String,
    field: String,
    /// It is judged of new values, too: `oldSelf` is then without value.
    optional_old: bool,
    /// What the rule compiles to, or why it does not.
    pub(super) compiled: Result<Expression, String>,
    /// The same of its `messageExpression`.
    pub(super) words: Option<Result<Expression, String>>,
}

impl Rule {
    /// Reads the rules of a place, which they see as `self`.
    pub(super) fn all(schema: &Structural, rules: &[Value]) -> Vec<Self> {
        let read = |rule: &Value| {
            let optional = rule.flag("optionalOldSelf");
            let own = || cel::Type::of(schema);
            let old = if optional { cel::Type::optional(own()) } else { own() };
            let environment = Environment::new().with("self", own()).with("oldSelf", old);
            Self {
                text: rule.text("rule").to_owned(),
                message: rule.text("message").to_owned(),
                reason: rule.text("reason").to_owned(),
                field: rule.text("fieldPath").to_owned(),
                optional_old: optional,
                compiled: environment.compile(rule.text("rule")),
                words: Some(rule.text("messageExpression"))
                    .filter(|text| !text.is_empty())
                    .map(|text| environment.compile(text)),
            }
        };
        rules.iter().map(read).collect()
    }

    pub(super) fn is_about_changes(&self) -> bool {
        self.compiled.as_ref().is_ok_and(|rule| rule.uses("oldSelf"))
    }

    /// What is wrong with a value at a path.
    fn judge(
        &self,
        schema: &Structural,
        value: &Value,
        old: Option<&Value>,
        path: &str,
        budget: &mut Budget,
    ) -> Option<Cause> {
        let rule = match &self.compiled {
            Ok(rule) => rule,
            // The CRD was accepted by another release. Skipping the rule would admit what it forbids.
            Err(error) => {
                return Some(Cause::invalid(path, schema.kind.word(), format!("rule compile error: {error}")));
            }
        };
        let mut inputs = Inputs::new().with_schema("self", value, schema);
        if self.optional_old {
            inputs = inputs.with_optional("oldSelf", old, Some(schema));
        } else if let Some(old) = old {
            inputs = inputs.with_schema("oldSelf", old, schema);
        }
        let detail = match rule.evaluate(&inputs, budget) {
            Ok(Value::Bool(true)) => return None,
            Ok(_) => {
                let words = self.words.as_ref().and_then(|words| words.as_ref().ok()?.evaluate(&inputs, budget).ok());
                let words = words.and_then(|words| words.as_str().map(str::to_owned));
                match words.filter(|words| !words.trim().is_empty()) {
                    Some(words) => words,
                    None if self.message.is_empty() => format!("failed rule: {}", self.text.trim()),
                    None => self.message.clone(),
                }
            }
            Err(fault @ Fault::OutOfBudget) => fault.to_string(),
            Err(fault @ Fault::TooCostly) => {
                *budget = Budget::new(0);
                let rule = self.text.trim();
                format!(
                    "'{fault}': no further validation rules will be run due to call cost exceeds limit for rule: {rule}"
                )
            }
            Err(fault) => format!("{fault} evaluating rule: {}", self.text.trim()),
        };
        let path = match self.field.as_str() {
            "" => path.to_owned(),
            field if path.is_empty() => field.trim_start_matches('.').to_owned(),
            field => format!("{path}{field}"),
        };
        let kind = schema.kind.word();
        let (reason, message) = match self.reason.as_str() {
            "FieldValueForbidden" => ("FieldValueForbidden", format!("Forbidden: {detail}")),
            "FieldValueRequired" => ("FieldValueRequired", format!("Required value: {detail}")),
            "FieldValueDuplicate" => ("FieldValueDuplicate", format!("Duplicate value: {kind:?}")),
            _ => ("FieldValueInvalid", format!("Invalid value: {kind:?}: {detail}")),
        };
        Some(Cause { reason: reason.to_owned(), message, field: path })
    }
}

/// What rules say of a value and all within it: with `changes` those that use `oldSelf`, else the others, which pass over what is as
/// it was.
pub fn judge(schema: &Structural, value: &Value, old: Option<&Value>, changes: bool) -> Vec<Cause> {
    let (mut found, mut budget) = (Vec::new(), Budget::for_request());
    walk(schema, value, old, changes, "", &mut budget, &mut found);
    found
}

/// What the rules that do not use `oldSelf` say of a value that stands at a path.
pub(super) fn judge_at(schema: &Structural, value: &Value, path: &str) -> Vec<Cause> {
    let mut found = Vec::new();
    walk(schema, value, None, false, path, &mut Budget::for_request(), &mut found);
    found
}

fn walk(
    schema: &Structural,
    value: &Value,
    old: Option<&Value>,
    changes: bool,
    path: &str,
    budget: &mut Budget,
    found: &mut Vec<Cause>,
) {
    // Rules do not apply to null, and a null is no old value.
    let old = old.filter(|old| !old.is_null());
    if !schema.has_rules || value.is_null() || found.len() >= MAX_REPORTED || !changes && old == Some(value) {
        return;
    }
    for rule in schema.rules() {
        if budget.left() > 0 && rule.is_about_changes() == changes && (old.is_some() || !changes || rule.optional_old) {
            found.extend(rule.judge(schema, value, old, path, budget));
        }
    }
    match value {
        Value::Object(map) => {
            for (name, inner) in map {
                if schema.embedded_field(name).is_none()
                    && let Some(field) = schema.fields.get(name).or(schema.entries.as_deref())
                {
                    let below = if schema.fields.contains_key(name) {
                        child_path(path, name)
                    } else {
                        format!("{}[{}]", truncated(path), truncated(name))
                    };
                    walk(field, inner, old.and_then(|old| old.get(name)), changes, &below, budget, found);
                }
            }
        }
        Value::Array(items) => {
            let Some(of) = &schema.items else { return };
            let earlier = Earlier::of(schema, old);
            for (at, item) in items.iter().enumerate() {
                walk(of, item, earlier.item(item), changes, &format!("{path}[{at}]"), budget, found);
            }
        }
        _ => {}
    }
}

/// The fields of every whole object that rules may use.
static OBJECT: LazyLock<BTreeMap<&'static str, Structural>> = LazyLock::new(|| {
    let text = || Structural { kind: Type::String, ..Structural::default() };
    let names = ["name", "generateName"].map(|name| (name.to_owned(), text()));
    let metadata = Structural { kind: Type::Object, fields: names.into(), ..Structural::default() };
    [("apiVersion", text()), ("kind", text()), ("metadata", metadata)].into()
});

impl cel::Schema for Structural {
    fn kind(&self) -> Kind {
        match self.kind {
            Type::Any | Type::IntOrString => Kind::Any,
            Type::Boolean => Kind::Bool,
            Type::Integer => Kind::Int,
            Type::Number => Kind::Double,
            Type::Array => Kind::List,
            Type::Object if self.entries.is_some() && self.fields.is_empty() => Kind::Map,
            Type::Object => Kind::Object,
            Type::String => match self.limits.format() {
                "byte" => Kind::Bytes,
                "date" => Kind::Date,
                "date-time" => Kind::Timestamp,
                "duration" => Kind::Duration,
                _ => Kind::Text,
            },
        }
    }

    fn field(&self, name: &str) -> Option<&dyn cel::Schema> {
        let known = if self.embedded { OBJECT.get(name) } else { None };
        let field = self.fields.get(name).or(known)?;
        (field.kind != Type::Any || !field.preserves_unknown).then_some(field as &dyn cel::Schema)
    }

    fn element(&self) -> Option<&dyn cel::Schema> {
        self.items.as_deref().or(self.entries.as_deref()).map(|inner| inner as &dyn cel::Schema)
    }

    fn items(&self) -> Items<'_> {
        match self.list {
            ListKind::Set => Items::Set,
            ListKind::Map(_) => Items::Map(&self.keys),
            _ => Items::Atomic,
        }
    }

    fn size_most(&self) -> u64 {
        sizes::most(self)
    }
}
