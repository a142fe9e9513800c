//! Calls of functions and operators.

use super::{Compiler, Typed, nothing};
use crate::cel::library::{self, Function, check_format};
use crate::cel::node::{Call, Node};
use crate::cel::pattern::Pattern;
use crate::cel::time::{self, Moment};
use crate::cel::types::Type;
use cel::common::ast::{CallExpr, Expr, IdedExpr, LiteralValue, operators};
use std::sync::Arc;

/// Regular expressions beyond this total weight (4 MiB of programs) are compiled when they are evaluated, against the cost budget.
const MAX_PATTERN_WEIGHT: u64 = 256;

impl<'s> Compiler<'_, 's> {
    pub(super) fn call(&mut self, id: u64, call: &CallExpr, depth: usize) -> Typed<'s> {
        if let Some(found) = self.expand(id, call, depth) {
            return found;
        }
        let name = call.func_name.trim_start_matches('.');
        match (name, &*call.args) {
            (operators::LOGICAL_AND, _) => (Node::And(self.terms(name, &call.args, depth)), Type::Bool),
            (operators::LOGICAL_OR, _) => (Node::Or(self.terms(name, &call.args, depth)), Type::Bool),
            (operators::LOGICAL_NOT, [of]) => self.negation(id, of, depth),
            (operators::CONDITIONAL, [condition, yes, no]) => self.condition(id, [condition, yes, no], depth),
            (operators::OPT_SELECT, [of, field]) => self.select_optional(id, of, field, depth),
            _ => self.function(id, name, call, depth),
        }
    }

    /// A part that must be true or false.
    pub(super) fn truth(&mut self, part: &IdedExpr, depth: usize) -> Node {
        let (node, kind) = self.node(part, depth);
        if !matches!(kind, Type::Bool | Type::Dyn | Type::Open) {
            self.wrong(part.id, format!("expected type 'bool' but found '{kind}'"));
        }
        node
    }

    fn negation(&mut self, id: u64, of: &IdedExpr, depth: usize) -> Typed<'s> {
        let (of, kind) = self.node(of, depth);
        if !matches!(kind, Type::Bool | Type::Dyn | Type::Open) {
            self.unfit(id, operators::LOGICAL_NOT, false, &[kind]);
        }
        (Node::Not(Box::new(of)), Type::Bool)
    }

    /// The terms of `a && b && c`, which the parser gives as a tree.
    fn terms(&mut self, operator: &str, parts: &[IdedExpr], depth: usize) -> Vec<Node> {
        let mut terms = Vec::new();
        for part in parts {
            match &part.expr {
                Expr::Call(call) if call.func_name == operator => terms.extend(self.terms(operator, &call.args, depth)),
                _ => terms.push(self.truth(part, depth)),
            }
        }
        terms
    }

    fn condition(&mut self, id: u64, [condition, yes, no]: [&IdedExpr; 3], depth: usize) -> Typed<'s> {
        let condition = self.truth(condition, depth);
        let (yes, one) = self.node(yes, depth);
        let (no, two) = self.node(no, depth);
        let kind = one.join(&two).unwrap_or_else(|| {
            self.unfit(id, operators::CONDITIONAL, false, &[Type::Bool, one, two]);
            Type::Dyn
        });
        (Node::If(Box::new([condition, yes, no])), kind)
    }

    fn select_optional(&mut self, id: u64, of: &IdedExpr, field: &IdedExpr, depth: usize) -> Typed<'s> {
        let Expr::Literal(LiteralValue::String(name)) = &field.expr else {
            self.wrong(id, "unsupported optional field selection");
            return nothing();
        };
        let (of, kind) = self.node(of, depth);
        let found = self.field(id, kind.unwrapped(), name.inner());
        (Node::SelectOptional(Box::new(of), name.inner().to_owned().into()), Type::optional(found))
    }

    fn function(&mut self, id: u64, name: &str, call: &CallExpr, depth: usize) -> Typed<'s> {
        // `ip.isCanonical(…)` is called on nothing: that is its name.
        let path = call.target.as_deref().and_then(|target| self.path(target));
        let whole = path.and_then(|path| library::find(&format!("{path}.{name}")));
        let receiver = call.target.as_deref().filter(|_| whole.is_none());
        let mixed = std::mem::replace(&mut self.mixed, name == "format");
        let (mut arguments, mut kinds) = (Vec::new(), Vec::new());
        for part in receiver.into_iter().chain(&call.args) {
            let (node, kind) = self.node(part, depth);
            arguments.push(node);
            kinds.push(kind);
        }
        self.mixed = mixed;
        let Some(function) = whole.or_else(|| library::find(name)) else {
            return self.undeclared(id, name);
        };
        self.constants(function.name, &call.args, receiver.is_some());
        self.format(id, function.name, call);
        let kind = self.result(id, function, receiver.is_some(), &kinds);
        if matches!(function.name, "or" | "orValue")
            && let (Some(other), Some(optional)) = (arguments.pop(), arguments.pop())
        {
            let (optional, other) = (Box::new(optional), Box::new(other));
            return (Node::Otherwise { optional, other, unwrap: function.name == "orValue" }, kind);
        }
        (Node::Call(Call { function, member: receiver.is_some(), arguments }), kind)
    }

    /// The type that a function gives for arguments of these types.
    fn result(&mut self, id: u64, function: &Function, member: bool, kinds: &[Type<'s>]) -> Type<'s> {
        let mut found: Option<Type<'s>> = None;
        for overload in &function.overloads {
            if overload.member != member || overload.takes.len() != kinds.len() {
                continue;
            }
            let mut bound = [None, None];
            if overload.takes.iter().zip(kinds).all(|(takes, kind)| takes.accepts(kind, &mut bound)) {
                let next = overload.gives.filled(&bound);
                // Which one it is shows when it is evaluated.
                found = Some(match found {
                    Some(known) if known.to_string() != next.to_string() => Type::Dyn,
                    _ => next,
                });
            }
        }
        found.unwrap_or_else(|| {
            self.unfit(id, function.name, member, kinds);
            Type::Dyn
        })
    }

    fn unfit(&mut self, id: u64, name: &str, member: bool, kinds: &[Type<'s>]) {
        let kinds: Vec<String> = kinds.iter().map(ToString::to_string).collect();
        let signature = match kinds.split_first() {
            Some((receiver, rest)) if member => format!("{receiver}.({})", rest.join(", ")),
            _ => format!("({})", kinds.join(", ")),
        };
        self.wrong(id, format!("found no matching overload for '{name}' applied to '{signature}'"));
    }

    /// Checks the types of `'%s'.format([a])` if text and list both stand in the expression.
    fn format(&mut self, id: u64, function: &str, call: &CallExpr) {
        let target = call.target.as_ref().map(|target| &target.expr);
        if let ("format", Some(Expr::Literal(LiteralValue::String(text))), [IdedExpr { expr: Expr::List(list), .. }]) =
            (function, target, &*call.args)
            && let Err((at, wrong)) = check_format(text.inner(), &self.items)
        {
            let item = at.and_then(|at| list.elements.get(at));
            self.wrong(item.map_or(id, |item| item.id), wrong);
        }
    }

    /// Texts that stand in the expression and must be more than texts are looked at now.
    fn constants(&mut self, function: &str, arguments: &[IdedExpr], member: bool) {
        let at = usize::from(!member && function == "matches");
        let Some(IdedExpr { id, expr: Expr::Literal(LiteralValue::String(text)) }) = arguments.get(at) else {
            return;
        };
        let fine = match function {
            "matches" | "find" | "findAll"
                if self.pattern_weight < MAX_PATTERN_WEIGHT && !self.patterns.contains_key(text.inner()) =>
            {
                let pattern = Pattern::new(text.inner());
                self.pattern_weight += Pattern::weight_of(&pattern);
                let fine = pattern.is_ok();
                self.patterns.extend(pattern.map(|pattern| (text.inner().to_owned(), Arc::new(pattern))));
                fine
            }
            "duration" => time::duration(text.inner()).is_some(),
            "timestamp" => Moment::read(text.inner()).is_some(),
            _ => true,
        };
        if !fine {
            self.wrong(*id, format!("invalid {function} argument"));
        }
    }
}
