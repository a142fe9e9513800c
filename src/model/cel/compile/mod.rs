//! Type checker: resolves names in a syntax tree, checks types, and produces the tree that is evaluated.

mod calls;
mod macros;

use super::constructed::{JSON_PATCH, is_constructible};
use super::environment::Environment;
use super::escape::unescape;
use super::expression::{Compiled, Expression};
use super::issue::{Issue, format_issues};
use super::node::{Element, Node};
use super::parse::{MAX_EXPRESSION_DEPTH, parse, too_deep_message};
use super::pattern::Pattern;
use super::types::Type;
use super::value::Value;
use cel::common::ast::{
    EntryExpr, Expr, IdedExpr, ListExpr, LiteralValue, MapExpr, SelectExpr, SourceInfo, StructExpr,
};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Identifiers that denote types, as returned by `type()`.
const TYPE_NAMES: &[&str] = &[
    "bool",
    "bytes",
    "double",
    "int",
    "list",
    "map",
    "null_type",
    "optional_type",
    "string",
    "type",
    "uint",
    "google.protobuf.Duration",
    "google.protobuf.Timestamp",
    "kubernetes.NamedFormat",
    "kubernetes.Quantity",
    "kubernetes.Semver",
    "kubernetes.URL",
    "net.CIDR",
    "net.IP",
];

/// Maximum number of issues per expression: computing the line and column of each scans the whole text.
const MAX_ISSUES: usize = 200;

/// A compiled subexpression and its type.
type Typed<'s> = (Node, Type<'s>);

pub(super) fn compile(environment: &Environment<'_>, text: &str) -> Result<Expression, String> {
    let (root, source) = parse(text).map_err(|issues| format_issues(text, issues))?;
    let mut compiler = Compiler {
        environment,
        text,
        source: &source,
        locals: Vec::new(),
        issues: Vec::new(),
        names: BTreeSet::new(),
        patterns: HashMap::new(),
        pattern_weight: 0,
        height: 0,
        allow_mixed_items: false,
        last_item_types: Vec::new(),
    };

    let (root, result) = compiler.node(&root, 0);
    if !compiler.issues.is_empty() {
        return Err(format_issues(text, compiler.issues));
    }

    let Compiler { names: used_variables, patterns, height: depth, .. } = compiler;
    Ok(Expression::new(Compiled { root, used_variables, patterns, result: result.to_static(), depth }))
}

struct Compiler<'e, 's> {
    environment: &'e Environment<'s>,
    text: &'e str,
    source: &'e SourceInfo,
    /// Variables of the enclosing macros.
    locals: Vec<(String, Type<'s>)>,
    issues: Vec<Issue>,
    names: BTreeSet<String>,
    patterns: HashMap<String, Arc<Pattern>>,
    /// Sum of [`Pattern::weight_of`] over the regular expressions compiled so far.
    pattern_weight: u64,
    height: usize,
    /// Whether list items may currently have different types.
    allow_mixed_items: bool,
    /// Item types of the most recently compiled list literal.
    last_item_types: Vec<Type<'s>>,
}

fn placeholder<'s>() -> Typed<'s> {
    (Node::Constant(Value::Null), Type::Dyn)
}

impl<'s> Compiler<'_, 's> {
    /// Records an issue at the position of expression `id`.
    fn report(&mut self, id: u64, message: impl Into<String>) {
        if self.issues.len() >= MAX_ISSUES {
            return;
        }
        let offset = self.source.offset_for(id).map_or(0, |(start, _)| start as usize);
        self.issues.push(Issue::at(self.text, offset, message));
    }

    fn undeclared(&mut self, id: u64, name: &str) -> Typed<'s> {
        self.report(id, format!("undeclared reference to '{name}' (in container '')"));
        placeholder()
    }

    /// Records a nesting depth. Returns false if it exceeds the limit.
    fn check_depth(&mut self, id: u64, depth: usize) -> bool {
        self.height = self.height.max(depth);
        if depth > MAX_EXPRESSION_DEPTH {
            let message = too_deep_message(MAX_EXPRESSION_DEPTH);
            if !self.issues.iter().any(|issue| issue.message == message) {
                self.report(id, message);
            }
        }
        depth <= MAX_EXPRESSION_DEPTH
    }

    fn node(&mut self, expr: &IdedExpr, depth: usize) -> Typed<'s> {
        if !self.check_depth(expr.id, depth) {
            return placeholder();
        }
        let (node, kind) = self.compile_expr(expr, depth + 1);
        (node, kind.bounded())
    }

    fn compile_expr(&mut self, expr: &IdedExpr, depth: usize) -> Typed<'s> {
        match &expr.expr {
            Expr::Literal(literal) => constant(literal),
            Expr::Ident(name) => self.identifier(expr.id, name),
            Expr::Select(select) => self.select(expr.id, select, depth),
            Expr::Call(call) => self.call(expr.id, call, depth),
            Expr::List(list) => self.list(list, depth),
            Expr::Map(map) => self.map(map, depth),
            Expr::Struct(object) => self.construct(expr.id, object, depth),
            Expr::Unspecified | Expr::Comprehension(_) => {
                self.report(expr.id, "unsupported expression");
                placeholder()
            }
        }
    }

    /// Resolves an input variable.
    fn input(&mut self, name: &str) -> Option<Typed<'s>> {
        let (_, kind) = self.environment.variables.iter().find(|(candidate, _)| candidate == name)?;
        self.names.insert(name.to_owned());
        Some((Node::Input(name.into()), kind.clone()))
    }

    fn identifier(&mut self, id: u64, name: &str) -> Typed<'s> {
        let absolute = name.strip_prefix('.');
        if absolute.is_none()
            && let Some(index) = self.locals.iter().rposition(|(candidate, _)| candidate == name)
        {
            let kind = self.locals.get(index).map_or(Type::Dyn, |(_, kind)| kind.clone());
            return (Node::Local(index), kind);
        }

        let plain = absolute.unwrap_or(name);
        let resolved = self.input(plain).or_else(|| type_name(plain));
        resolved.unwrap_or_else(|| self.undeclared(id, name))
    }

    /// The full `a.b.c` path, unless it starts with a macro variable.
    fn dotted_path(&self, expr: &IdedExpr) -> Option<String> {
        match &expr.expr {
            Expr::Ident(name) if !self.locals.iter().any(|(candidate, _)| candidate == name) => Some(name.clone()),
            Expr::Select(select) if !select.test => {
                Some(format!("{}.{}", self.dotted_path(&select.operand)?, select.field))
            }
            _ => None,
        }
    }

    fn select(&mut self, id: u64, select: &SelectExpr, depth: usize) -> Typed<'s> {
        if self.is_policy_variables(&select.operand) {
            return self.composite_variable(id, &select.field, depth);
        }

        if let Some(path) = self.dotted_path(&select.operand) {
            let path = format!("{path}.{}", select.field);
            if let Some(resolved) = self.input(&path).or_else(|| type_name(&path)) {
                return resolved;
            }
        }

        let (operand, kind) = self.node(&select.operand, depth);
        let selected_type = self.field_type(id, &kind, &select.field);
        (Node::Select(Box::new(operand), select.field.clone().into()), selected_type)
    }

    /// Whether this is the `variables` of a policy, and not a macro variable of that name.
    fn is_policy_variables(&self, expr: &IdedExpr) -> bool {
        !self.environment.composite_variables.is_empty() && self.dotted_path(expr).as_deref() == Some("variables")
    }

    /// `variables.NAME`
    fn composite_variable(&mut self, id: u64, name: &str, depth: usize) -> Typed<'s> {
        let environment = self.environment;
        let Some(defined) = environment.composite_variables.iter().rfind(|defined| defined.name == name) else {
            self.report(id, format!("undefined field '{name}'"));
            return placeholder();
        };
        let parts = defined.expression.compiled();
        self.names.extend(parts.used_variables.iter().cloned());
        self.check_depth(id, depth + parts.depth);
        (Node::CompositeVariable(defined.clone()), parts.result.clone())
    }

    /// Selecting a field of an optional yields an optional.
    fn field_type(&mut self, id: u64, kind: &Type<'s>, name: &str) -> Type<'s> {
        let selected_type = match kind.unwrapped() {
            Type::Unresolved => Some(Type::Unresolved),
            Type::Dyn | Type::Null => Some(Type::Dyn),
            Type::Map(_, value_type) => Some(Type::clone(value_type)),
            Type::Schema(schema) => {
                let field_schema = schema.field(name).or_else(|| schema.field(&unescape(name)?));
                field_schema.map(Type::from_schema)
            }
            Type::Record(record) => {
                record.fields.iter().find(|(candidate, _)| *candidate == name).map(|(_, kind)| kind.clone())
            }
            Type::Named(constructed) if is_constructible(constructed) => Some(Type::Dyn),
            other => {
                let other = other.to_string();
                self.report(id, format!("type '{other}' does not support field selection"));
                Some(Type::Dyn)
            }
        };

        let selected_type = selected_type.unwrap_or_else(|| {
            self.report(id, format!("undefined field '{name}'"));
            Type::Dyn
        });

        if matches!(kind, Type::Optional(_)) { Type::optional(selected_type) } else { selected_type }
    }

    /// The common type of the items or entries of a literal. `dyn` does not mix with concrete types.
    fn join_element_types(&mut self, id: u64, current: &Type<'s>, next: &Type<'s>) -> Type<'s> {
        let compatible = matches!((current, next), (Type::Unresolved, _) | (_, Type::Unresolved))
            || matches!(current, Type::Dyn) == matches!(next, Type::Dyn);
        current.join(next).filter(|_| compatible).unwrap_or_else(|| {
            if !self.allow_mixed_items {
                self.report(id, format!("expected type '{current}' but found '{next}'"));
            }
            Type::Dyn
        })
    }

    /// The type that an element contributes: `T` for an optional element (`?x`) of type `optional(T)`.
    fn unwrap_optional(&mut self, id: u64, kind: Type<'s>, optional: bool) -> Type<'s> {
        match kind {
            Type::Optional(inner) if optional => Type::clone(&inner),
            Type::Dyn | Type::Unresolved => Type::Dyn,
            kind if optional => {
                self.report(id, format!("expected type 'optional_type({kind})' but found '{kind}'"));
                Type::Dyn
            }
            kind => kind,
        }
    }

    fn list(&mut self, list: &ListExpr, depth: usize) -> Typed<'s> {
        let mut items = Vec::new();
        let mut kinds = Vec::new();
        let mut kind = Type::Unresolved;
        let optional_indices: BTreeSet<usize> = list.optional_indices.iter().copied().collect();

        for (at, item) in list.elements.iter().enumerate() {
            let optional = optional_indices.contains(&at);
            let (node, next) = self.node(item, depth);
            let next = self.unwrap_optional(item.id, next, optional);
            kind = self.join_element_types(item.id, &kind, &next);
            kinds.push(next);
            items.push(Element { value: node, is_optional: optional });
        }

        self.last_item_types = kinds;
        (Node::List(items), Type::list(kind))
    }

    fn map(&mut self, map: &MapExpr, depth: usize) -> Typed<'s> {
        let mut entries = Vec::new();
        let mut keys = Type::Unresolved;
        let mut values = Type::Unresolved;
        for entry in &map.entries {
            let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
            let (key, next) = self.node(&entry.key, depth);
            keys = self.join_element_types(entry.key.id, &keys, &next);
            let (value, next) = self.node(&entry.value, depth);
            let next = self.unwrap_optional(entry.value.id, next, entry.optional);
            values = self.join_element_types(entry.value.id, &values, &next);
            entries.push((key, Element { value, is_optional: entry.optional }));
        }

        (Node::Map(entries), Type::Map(keys.into(), values.into()))
    }

    fn construct(&mut self, id: u64, object: &StructExpr, depth: usize) -> Typed<'s> {
        let name = object.type_name.trim_start_matches('.');
        if type_name(name).is_some() {
            self.report(id, format!("'{name}' is not a message type"));
            return placeholder();
        }
        if !self.environment.allows_construction || !is_constructible(name) {
            return self.undeclared(id, name);
        }

        let mut fields = Vec::new();
        for entry in &object.entries {
            let EntryExpr::StructField(field) = &entry.expr else { continue };
            let (value, kind) = self.node(&field.value, depth);
            let kind = self.unwrap_optional(field.value.id, kind, field.optional);
            if name == JSON_PATCH {
                self.check_json_patch_field(entry.id, &field.field, &kind);
            }
            fields.push((field.field.clone().into(), Element { value, is_optional: field.optional }));
        }

        (Node::Construct(name.to_owned().into(), fields), Type::Named(name.into()))
    }

    fn check_json_patch_field(&mut self, id: u64, name: &str, kind: &Type<'s>) {
        match name {
            "op" | "path" | "from" if !matches!(kind, Type::Text | Type::Dyn | Type::Unresolved) => {
                let message = format!("expected type of field '{name}' is 'string' but provided type is '{kind}'");
                self.report(id, message);
            }
            "op" | "path" | "from" | "value" => {}
            _ => self.report(id, format!("undefined field '{name}'")),
        }
    }
}

fn type_name<'s>(name: &str) -> Option<Typed<'s>> {
    let candidate = TYPE_NAMES.iter().find(|candidate| **candidate == name)?;
    Some((Node::Constant(Value::Type((*candidate).into())), Type::Type))
}

fn constant<'s>(literal: &LiteralValue) -> Typed<'s> {
    let (value, kind) = match literal {
        LiteralValue::Boolean(flag) => (Value::Bool(*flag.inner()), Type::Bool),
        LiteralValue::Bytes(bytes) => (Value::Bytes(bytes.inner().into()), Type::Bytes),
        LiteralValue::Double(double) => (Value::Double(*double.inner()), Type::Double),
        LiteralValue::Int(int) => (Value::Int(*int.inner()), Type::Int),
        LiteralValue::Null => (Value::Null, Type::Null),
        LiteralValue::String(text) => (Value::text(text.inner()), Type::Text),
        LiteralValue::UInt(uint) => (Value::Uint(*uint.inner()), Type::Uint),
    };
    (Node::Constant(value), kind)
}
