//! Evaluation of CEL validation rules (`x-kubernetes-validations`).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go`.

use super::old_items::{OldItems, is_unchanged};
use super::{Structural, Type, field_path, sizes};
use raftsman_apimachinery::bounds::{MAX_REPORTED, child_path, truncated};
use raftsman_apimachinery::schema::ListKind;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use raftsman_cel::{self as cel, Budget, Environment, EvalError, Expression, Inputs, Kind, ListType};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A compiled `ValidationRule`.
#[derive(Debug, Clone)]
pub struct Rule {
    pub(super) text: String,
    message: String,
    reason: String,
    field_path: String,
    /// The rule also applies without an old value; `oldSelf` is then `optional.none()`.
    optional_old_self: bool,
    /// The compiled rule, or its compile error.
    pub(super) compiled: Result<Expression, String>,
    pub(super) message_expression: Option<Result<Expression, String>>,
}

impl Rule {
    /// Compiles the rules of a schema node, whose value is their `self`.
    pub(super) fn compile_all(schema: &Structural, rules: &[Value]) -> Vec<Self> {
        let compile = |rule: &Value| {
            let optional = rule.flag("optionalOldSelf");
            let self_type = || cel::Type::from_schema(schema);
            let old = if optional { cel::Type::optional(self_type()) } else { self_type() };
            let environment = Environment::new().with_variable("self", self_type()).with_variable("oldSelf", old);

            Self {
                text: rule.text("rule").to_owned(),
                message: rule.text("message").to_owned(),
                reason: rule.text("reason").to_owned(),
                field_path: field_path::normalize(schema, rule.text("fieldPath")),
                optional_old_self: optional,
                compiled: environment.compile(rule.text("rule")),
                message_expression: Some(rule.text("messageExpression"))
                    .filter(|text| !text.is_empty())
                    .map(|text| environment.compile(text)),
            }
        };

        rules.iter().map(compile).collect()
    }

    pub(super) fn is_transition_rule(&self) -> bool {
        self.compiled.as_ref().is_ok_and(|rule| rule.uses("oldSelf"))
    }

    /// Returns a cause if the value violates the rule.
    fn evaluate(
        &self,
        schema: &Structural,
        value: &Value,
        old: Option<&Value>,
        path: &str,
        budget: &mut Budget,
    ) -> Option<Cause> {
        // A rule that cannot be evaluated has neither its `reason` nor its `fieldPath`.
        let failure = |detail: String| Cause::invalid(path, schema.kind.as_str(), detail);

        let rule = match &self.compiled {
            Ok(rule) => rule,
            // The CRD was accepted by another release. Skipping the rule would admit what it forbids.
            Err(error) => return Some(failure(format!("rule compile error: {error}"))),
        };

        let mut inputs = Inputs::new().with_schema("self", value, schema);
        if self.optional_old_self {
            inputs = inputs.with_optional("oldSelf", old, Some(schema));
        } else if let Some(old) = old {
            inputs = inputs.with_schema("oldSelf", old, schema);
        }

        let detail = match rule.evaluate(&inputs, budget) {
            Ok(Value::Bool(true)) => return None,
            Ok(_) => {
                let custom_message = self
                    .message_expression
                    .as_ref()
                    .and_then(|custom_message| custom_message.as_ref().ok()?.evaluate(&inputs, budget).ok());
                let custom_message =
                    custom_message.and_then(|custom_message| custom_message.as_str().map(str::to_owned));

                match custom_message.filter(|custom_message| !custom_message.trim().is_empty()) {
                    Some(custom_message) => custom_message,
                    None if self.message.is_empty() => format!("failed rule: {}", self.text.trim()),
                    None => self.message.trim().to_owned(),
                }
            }
            Err(error @ EvalError::OutOfBudget) => return Some(failure(error.to_string())),
            Err(error @ EvalError::CostLimitExceeded) => {
                *budget = Budget::new(0);
                let rule = self.text.trim();
                return Some(failure(format!(
                    "'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {rule}"
                )));
            }
            Err(error) => return Some(failure(format!("{error} evaluating rule: {}", self.text.trim()))),
        };

        let path = match self.field_path.as_str() {
            "" => path.to_owned(),
            field => child_path(path, field),
        };
        let kind = schema.kind.as_str();
        let (reason, message) = match self.reason.as_str() {
            "FieldValueForbidden" => ("FieldValueForbidden", format!("Forbidden: {detail}")),
            "FieldValueRequired" => ("FieldValueRequired", format!("Required value: {detail}")),
            "FieldValueDuplicate" => ("FieldValueDuplicate", format!("Duplicate value: {kind:?}")),
            _ => ("FieldValueInvalid", format!("Invalid value: {kind:?}: {detail}")),
        };

        Some(Cause { reason: reason.to_owned(), message, field: path })
    }
}

/// Rules rely on the types, required fields and size limits of the schema. Other errors do not keep them from running.
pub(super) fn may_run_after(causes: &[Cause]) -> bool {
    causes.iter().all(|cause| {
        matches!(cause.reason.as_str(), "FieldValueInvalid" | "FieldValueDuplicate" | "FieldValueForbidden")
    })
}

/// The rules that one pass evaluates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleSet {
    /// Those without `oldSelf`. They skip unchanged values.
    Plain,
    /// Those that use `oldSelf`.
    Transition,
}

/// Evaluates rules recursively for a value at `path`.
pub(super) fn validate(
    schema: &Structural,
    value: &Value,
    old: Option<&Value>,
    path: &str,
    set: RuleSet,
) -> Vec<Cause> {
    let mut causes = Vec::new();
    walk(schema, value, old, set, path, &mut Budget::for_request(), &mut causes);

    causes
}

fn walk(
    schema: &Structural,
    value: &Value,
    old: Option<&Value>,
    set: RuleSet,
    path: &str,
    budget: &mut Budget,
    causes: &mut Vec<Cause>,
) {
    let transition = set == RuleSet::Transition;

    // Rules do not apply to null, and null does not count as an old value.
    let old = old.filter(|old| !old.is_null());
    if !schema.has_rules
        || value.is_null()
        || causes.len() >= MAX_REPORTED
        || !transition && is_unchanged(schema, value, old)
    {
        return;
    }
    for rule in schema.rules() {
        if budget.remaining() > 0
            && rule.is_transition_rule() == transition
            && (old.is_some() || !transition || rule.optional_old_self)
        {
            causes.extend(rule.evaluate(schema, value, old, path, budget));
        }
    }
    match value {
        Value::Object(map) => {
            for (name, inner) in map {
                if let Some(field) = schema.fields.get(name).or(schema.entries.as_deref()) {
                    let field_path = if schema.fields.contains_key(name) {
                        child_path(path, name)
                    } else {
                        format!("{}[{}]", truncated(path), truncated(name))
                    };
                    walk(field, inner, old.and_then(|old| old.get(name)), set, &field_path, budget, causes);
                }
            }
        }
        Value::Array(items) => {
            let Some(item_schema) = &schema.items else { return };
            let old_items = OldItems::new(schema, old);
            for (at, item) in items.iter().enumerate() {
                walk(item_schema, item, old_items.find(item), set, &format!("{path}[{at}]"), budget, causes);
            }
        }
        _ => {}
    }
}

/// The fields that rules may use on every root or embedded resource.
static RESOURCE_FIELDS: LazyLock<BTreeMap<&'static str, Structural>> = LazyLock::new(|| {
    let text = || Structural { kind: Type::String, ..Structural::default() };
    let names = ["name", "generateName"].map(|name| (name.to_owned(), text()));
    let metadata = Structural { kind: Type::Object, fields: names.into(), ..Structural::default() };
    [("apiVersion", text()), ("kind", text()), ("metadata", metadata)].into()
});

fn is_map(object: &Structural) -> bool {
    let has_visible_entries = match object.allows_entries {
        Some(allows_entries) => allows_entries && !object.hides_untyped,
        None => object.entries.is_some(),
    };

    has_visible_entries && object.fields.is_empty()
}

impl cel::Schema for Structural {
    fn kind(&self) -> Kind {
        match self.kind {
            Type::Any | Type::IntOrString => Kind::Any,
            Type::Boolean => Kind::Bool,
            Type::Integer => Kind::Int,
            Type::Number => Kind::Double,
            Type::Array => Kind::List,
            Type::Object if is_map(self) => Kind::Map,
            Type::Object => Kind::Object,
            Type::String => match self.validation.format() {
                "byte" => Kind::Bytes,
                "date" => Kind::Date,
                "date-time" => Kind::Timestamp,
                "duration" => Kind::Duration,
                _ => Kind::Text,
            },
        }
    }

    fn field(&self, name: &str) -> Option<&dyn cel::Schema> {
        let implicit = if self.embedded { RESOURCE_FIELDS.get(name) } else { None };
        let field = self.fields.get(name).or(implicit)?;
        let is_hidden =
            if self.hides_untyped { !field.is_typed() } else { field.kind == Type::Any && field.preserves_unknown };

        (!is_hidden).then_some(field as &dyn cel::Schema)
    }

    fn element(&self) -> Option<&dyn cel::Schema> {
        self.items.as_deref().or(self.entries.as_deref()).map(|inner| inner as &dyn cel::Schema)
    }

    fn list_type(&self) -> ListType<'_> {
        match self.list {
            ListKind::Set => ListType::Set,
            ListKind::Map(_) => ListType::Map(&self.keys),
            _ => ListType::Atomic,
        }
    }

    fn max_size(&self) -> u64 {
        sizes::max_size(self)
    }
}
