//! Resolves the names of a syntax tree, checks its types, and makes of it what is evaluated.

mod calls;
mod macros;

use super::constructed::{JSON_PATCH, is_constructible};
use super::environment::Environment;
use super::escape::unescape;
use super::expression::{Compiled, Expression};
use super::issue::{Issue, show};
use super::node::Node;
use super::parse::{DEPTH_MOST, parse, too_deep};
use super::pattern::Pattern;
use super::types::Type;
use super::value::Value;
use cel::common::ast::{
    EntryExpr, Expr, IdedExpr, ListExpr, LiteralValue, MapExpr, SelectExpr, SourceInfo, StructExpr,
};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Names that stand for types, as `type()` gives them.
const TYPES: &[&str] = &[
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

/// Most issues collected for one expression: finding the line and column of each reads the whole text.
const MAX_ISSUES: usize = 200;

/// A part of an expression and its type.
type Typed<'s> = (Node, Type<'s>);

pub(super) fn compile(environment: &Environment<'_>, text: &str) -> Result<Expression, String> {
    let (root, source) = parse(text).map_err(|issues| show(text, issues))?;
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
        mixed: false,
        items: Vec::new(),
    };
    let (root, result) = compiler.node(&root, 0);
    if !compiler.issues.is_empty() {
        return Err(show(text, compiler.issues));
    }
    let Compiler { names, patterns, height, .. } = compiler;
    Ok(Expression::new(Compiled { root, names, patterns, result: result.detached(), height }))
}

struct Compiler<'e, 's> {
    environment: &'e Environment<'s>,
    text: &'e str,
    source: &'e SourceInfo,
    /// The variables of the macros around this place.
    locals: Vec<(String, Type<'s>)>,
    issues: Vec<Issue>,
    names: BTreeSet<String>,
    patterns: HashMap<String, Arc<Pattern>>,
    /// Sum of [`Pattern::weight_of`] over the regular expressions compiled so far.
    pattern_weight: u64,
    height: usize,
    /// Lists may have items of different types here.
    mixed: bool,
    /// The types of the items of the last list.
    items: Vec<Type<'s>>,
}

fn nothing<'s>() -> Typed<'s> {
    (Node::Constant(Value::Null), Type::Dyn)
}

impl<'s> Compiler<'_, 's> {
    /// Complains about the place of a part.
    fn wrong(&mut self, id: u64, message: impl Into<String>) {
        if self.issues.len() >= MAX_ISSUES {
            return;
        }
        let offset = self.source.offset_for(id).map_or(0, |(start, _)| start as usize);
        self.issues.push(Issue::at(self.text, offset, message));
    }

    fn undeclared(&mut self, id: u64, name: &str) -> Typed<'s> {
        self.wrong(id, format!("undeclared reference to '{name}' (in container '')"));
        nothing()
    }

    /// Notes how deep a part lies; `false` if that is too deep.
    fn reach(&mut self, id: u64, depth: usize) -> bool {
        self.height = self.height.max(depth);
        if depth > DEPTH_MOST {
            let message = too_deep(DEPTH_MOST);
            if !self.issues.iter().any(|issue| issue.message == message) {
                self.wrong(id, message);
            }
        }
        depth <= DEPTH_MOST
    }

    fn node(&mut self, part: &IdedExpr, depth: usize) -> Typed<'s> {
        if !self.reach(part.id, depth) {
            return nothing();
        }
        let (node, kind) = self.known(part, depth + 1);
        (node, kind.bounded())
    }

    fn known(&mut self, part: &IdedExpr, depth: usize) -> Typed<'s> {
        match &part.expr {
            Expr::Literal(literal) => constant(literal),
            Expr::Ident(name) => self.name(part.id, name),
            Expr::Select(select) => self.select(part.id, select, depth),
            Expr::Call(call) => self.call(part.id, call, depth),
            Expr::List(list) => self.list(list, depth),
            Expr::Map(map) => self.map(map, depth),
            Expr::Struct(object) => self.construct(part.id, object, depth),
            Expr::Unspecified | Expr::Comprehension(_) => {
                self.wrong(part.id, "unsupported expression");
                nothing()
            }
        }
    }

    /// A variable of the inputs.
    fn input(&mut self, name: &str) -> Option<Typed<'s>> {
        let (_, kind) = self.environment.variables.iter().find(|(known, _)| known == name)?;
        self.names.insert(name.to_owned());
        Some((Node::Input(name.into()), kind.clone()))
    }

    fn name(&mut self, id: u64, name: &str) -> Typed<'s> {
        let absolute = name.strip_prefix('.');
        if absolute.is_none()
            && let Some(place) = self.locals.iter().rposition(|(known, _)| known == name)
        {
            let kind = self.locals.get(place).map_or(Type::Dyn, |(_, kind)| kind.clone());
            return (Node::Local(place), kind);
        }
        let plain = absolute.unwrap_or(name);
        let found = self.input(plain).or_else(|| type_name(plain));
        found.unwrap_or_else(|| self.undeclared(id, name))
    }

    /// The whole of `a.b.c`, if it begins with no variable of a macro.
    fn path(&self, part: &IdedExpr) -> Option<String> {
        match &part.expr {
            Expr::Ident(name) if !self.locals.iter().any(|(known, _)| known == name) => Some(name.clone()),
            Expr::Select(select) if !select.test => Some(format!("{}.{}", self.path(&select.operand)?, select.field)),
            _ => None,
        }
    }

    fn select(&mut self, id: u64, select: &SelectExpr, depth: usize) -> Typed<'s> {
        if let Some(path) = self.path(&select.operand) {
            if path == "variables" && !self.environment.defined.is_empty() {
                return self.defined(id, &select.field, depth);
            }
            let path = format!("{path}.{}", select.field);
            if let Some(found) = self.input(&path).or_else(|| type_name(&path)) {
                return found;
            }
        }
        let (of, kind) = self.node(&select.operand, depth);
        let found = self.field(id, &kind, &select.field);
        (Node::Select(Box::new(of), select.field.clone().into()), found)
    }

    /// `variables.NAME`
    fn defined(&mut self, id: u64, name: &str, depth: usize) -> Typed<'s> {
        let environment = self.environment;
        let Some(defined) = environment.defined.iter().rfind(|defined| defined.name == name) else {
            self.wrong(id, format!("undefined field '{name}'"));
            return nothing();
        };
        let parts = defined.expression.parts();
        self.names.extend(parts.names.iter().cloned());
        self.reach(id, depth + parts.height);
        (Node::Defined(defined.clone()), parts.result.clone())
    }

    /// The type of a field. That of an optional is optional, too.
    fn field(&mut self, id: u64, kind: &Type<'s>, name: &str) -> Type<'s> {
        let found = match kind.unwrapped() {
            Type::Open => Some(Type::Open),
            Type::Dyn | Type::Null => Some(Type::Dyn),
            Type::Map(_, of) => Some(Type::clone(of)),
            Type::Schema(schema) => {
                let found = schema.field(name).or_else(|| schema.field(&unescape(name)?));
                found.map(Type::of)
            }
            Type::Record(record) => {
                record.fields.iter().find(|(known, _)| *known == name).map(|(_, kind)| kind.clone())
            }
            Type::Named(made) if is_constructible(made) => Some(Type::Dyn),
            other => {
                let other = other.to_string();
                self.wrong(id, format!("type '{other}' does not support field selection"));
                Some(Type::Dyn)
            }
        };
        let found = found.unwrap_or_else(|| {
            self.wrong(id, format!("undefined field '{name}'"));
            Type::Dyn
        });
        if matches!(kind, Type::Optional(_)) { Type::optional(found) } else { found }
    }

    /// The type of items or entries that go together. One that is not known goes with none that is.
    fn joined(&mut self, id: u64, known: &Type<'s>, next: &Type<'s>) -> Type<'s> {
        let alike = matches!((known, next), (Type::Open, _) | (_, Type::Open))
            || matches!(known, Type::Dyn) == matches!(next, Type::Dyn);
        known.join(next).filter(|_| alike).unwrap_or_else(|| {
            if !self.mixed {
                self.wrong(id, format!("expected type '{known}' but found '{next}'"));
            }
            Type::Dyn
        })
    }

    /// The type of what an optional part adds.
    fn present(&mut self, id: u64, kind: Type<'s>, optional: bool) -> Type<'s> {
        match kind {
            Type::Optional(of) if optional => Type::clone(&of),
            Type::Dyn | Type::Open => Type::Dyn,
            kind if optional => {
                self.wrong(id, format!("expected type 'optional_type({kind})' but found '{kind}'"));
                Type::Dyn
            }
            kind => kind,
        }
    }

    fn list(&mut self, list: &ListExpr, depth: usize) -> Typed<'s> {
        let (mut items, mut kinds, mut kind) = (Vec::new(), Vec::new(), Type::Open);
        let optional_indices: BTreeSet<usize> = list.optional_indices.iter().copied().collect();
        for (at, item) in list.elements.iter().enumerate() {
            let optional = optional_indices.contains(&at);
            let (node, next) = self.node(item, depth);
            let next = self.present(item.id, next, optional);
            kind = self.joined(item.id, &kind, &next);
            kinds.push(next);
            items.push((node, optional));
        }
        self.items = kinds;
        (Node::List(items), Type::list(kind))
    }

    fn map(&mut self, map: &MapExpr, depth: usize) -> Typed<'s> {
        let (mut entries, mut keys, mut values) = (Vec::new(), Type::Open, Type::Open);
        for entry in &map.entries {
            let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
            let (key, next) = self.node(&entry.key, depth);
            keys = self.joined(entry.key.id, &keys, &next);
            let (value, next) = self.node(&entry.value, depth);
            let next = self.present(entry.value.id, next, entry.optional);
            values = self.joined(entry.value.id, &values, &next);
            entries.push((key, value, entry.optional));
        }
        (Node::Map(entries), Type::Map(keys.into(), values.into()))
    }

    fn construct(&mut self, id: u64, object: &StructExpr, depth: usize) -> Typed<'s> {
        let name = object.type_name.trim_start_matches('.');
        if type_name(name).is_some() {
            self.wrong(id, format!("'{name}' is not a message type"));
            return nothing();
        }
        if !self.environment.constructs || !is_constructible(name) {
            return self.undeclared(id, name);
        }
        let mut fields = Vec::new();
        for entry in &object.entries {
            let EntryExpr::StructField(field) = &entry.expr else { continue };
            let (value, kind) = self.node(&field.value, depth);
            let kind = self.present(field.value.id, kind, field.optional);
            if name == JSON_PATCH {
                self.operation(entry.id, &field.field, &kind);
            }
            fields.push((field.field.clone().into(), value, field.optional));
        }
        (Node::Construct(name.to_owned().into(), fields), Type::Named(name.into()))
    }

    /// Checks a field of an operation of a JSON patch.
    fn operation(&mut self, id: u64, name: &str, kind: &Type<'s>) {
        match name {
            "op" | "path" | "from" if !matches!(kind, Type::Text | Type::Dyn | Type::Open) => {
                let rule = format!("expected type of field '{name}' is 'string' but provided type is '{kind}'");
                self.wrong(id, rule);
            }
            "op" | "path" | "from" | "value" => {}
            _ => self.wrong(id, format!("undefined field '{name}'")),
        }
    }
}

fn type_name<'s>(name: &str) -> Option<Typed<'s>> {
    let known = TYPES.iter().find(|known| **known == name)?;
    Some((Node::Constant(Value::Type((*known).into())), Type::Type))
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
