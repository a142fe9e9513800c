//! Type checking of function and operator calls.

use super::{Compiler, Typed, placeholder};
use crate::library::{self, Function, check_format};
use crate::node::{Call, CallStyle, Node};
use crate::pattern::Pattern;
use crate::time::OffsetTime;
use crate::types::Type;
use cel::common::ast::{CallExpr, Expr, IdedExpr, LiteralValue, operators};
use raftsman_apimachinery::duration;
use std::sync::Arc;

/// Regular expressions beyond this total weight (4 MiB of programs) are compiled when they are evaluated, against the cost budget.
const MAX_PATTERN_WEIGHT: u64 = 256;

impl<'s> Compiler<'_, 's> {
    pub(super) fn call(&mut self, id: u64, call: &CallExpr, depth: usize) -> Typed<'s> {
        if let Some(expansion) = self.expand(id, call, depth) {
            return expansion;
        }

        let name = call.func_name.trim_start_matches('.');
        match (name, &*call.args) {
            (operators::LOGICAL_AND, _) => (Node::And(self.terms(name, &call.args, depth)), Type::Bool),
            (operators::LOGICAL_OR, _) => (Node::Or(self.terms(name, &call.args, depth)), Type::Bool),
            (operators::LOGICAL_NOT, [operand]) => self.negation(id, operand, depth),
            (operators::CONDITIONAL, [condition, yes, no]) => self.condition(id, [condition, yes, no], depth),
            (operators::OPT_SELECT, [operand, field]) => self.select_optional(id, operand, field, depth),
            _ => self.function(id, name, call, depth),
        }
    }

    /// Compiles an expression that must be boolean.
    pub(super) fn bool_operand(&mut self, expr: &IdedExpr, depth: usize) -> Node {
        let (node, kind) = self.node(expr, depth);
        if !matches!(kind, Type::Bool | Type::Dyn | Type::Unresolved) {
            self.report(expr.id, format!("expected type 'bool' but found '{kind}'"));
        }
        node
    }

    fn negation(&mut self, id: u64, operand: &IdedExpr, depth: usize) -> Typed<'s> {
        let (operand, kind) = self.node(operand, depth);
        if !matches!(kind, Type::Bool | Type::Dyn | Type::Unresolved) {
            self.report_no_overload(id, operators::LOGICAL_NOT, CallStyle::Global, &[kind]);
        }
        (Node::Not(Box::new(operand)), Type::Bool)
    }

    /// Flattens `a && b && c`, which the parser returns as a tree.
    fn terms(&mut self, operator: &str, operands: &[IdedExpr], depth: usize) -> Vec<Node> {
        let mut terms = Vec::new();
        for expr in operands {
            match &expr.expr {
                Expr::Call(call) if call.func_name == operator => terms.extend(self.terms(operator, &call.args, depth)),
                _ => terms.push(self.bool_operand(expr, depth)),
            }
        }
        terms
    }

    fn condition(&mut self, id: u64, [condition, yes, no]: [&IdedExpr; 3], depth: usize) -> Typed<'s> {
        let condition = self.bool_operand(condition, depth);
        let (yes, yes_type) = self.node(yes, depth);
        let (no, no_type) = self.node(no, depth);
        let kind = yes_type.join(&no_type).unwrap_or_else(|| {
            self.report_no_overload(id, operators::CONDITIONAL, CallStyle::Global, &[Type::Bool, yes_type, no_type]);
            Type::Dyn
        });
        (Node::If(Box::new([condition, yes, no])), kind)
    }

    fn select_optional(&mut self, id: u64, operand: &IdedExpr, field: &IdedExpr, depth: usize) -> Typed<'s> {
        let Expr::Literal(LiteralValue::String(name)) = &field.expr else {
            self.report(id, "unsupported optional field selection");
            return placeholder();
        };

        if self.is_policy_variables(operand)
            && let Some(function) = library::find("optional.of")
        {
            let (variable, kind) = self.composite_variable(id, name.inner(), depth);
            let call = Call {
                function,
                style: CallStyle::Global,
                arguments: vec![variable],
                argument_types: vec![kind.to_static()],
                result_type: Type::optional(kind.to_static()),
            };
            return (Node::Call(call), Type::optional(kind));
        }

        let (operand, kind) = self.node(operand, depth);
        let selected_type = self.field_type(id, kind.unwrapped(), name.inner());
        (Node::SelectOptional(Box::new(operand), name.inner().to_owned().into()), Type::optional(selected_type))
    }

    fn function(&mut self, id: u64, name: &str, call: &CallExpr, depth: usize) -> Typed<'s> {
        // In `ip.isCanonical(…)`, `ip` is a namespace, not a receiver.
        let path = call.target.as_deref().and_then(|target| self.dotted_path(target));
        let namespaced = path.and_then(|path| library::find(&format!("{path}.{name}")));
        let receiver = call.target.as_deref().filter(|_| namespaced.is_none());
        let style = if receiver.is_some() { CallStyle::Member } else { CallStyle::Global };

        let mixed = self.allow_mixed_items;
        self.allow_mixed_items |= name == "format";
        let mut arguments = Vec::new();
        let mut kinds = Vec::new();
        for expr in receiver.into_iter().chain(&call.args) {
            let (node, kind) = self.node(expr, depth);
            arguments.push(node);
            kinds.push(kind);
        }
        self.allow_mixed_items = mixed;

        let Some(function) = namespaced.or_else(|| library::find(name)) else {
            return self.undeclared(id, name);
        };
        self.check_literal_arguments(function.name, &call.args, style);
        self.check_format_call(id, function.name, call);
        let kind = self.result_type(id, function, style, &kinds);

        if matches!(function.name, "or" | "orValue")
            && let (Some(other), Some(optional)) = (arguments.pop(), arguments.pop())
        {
            let optional = Box::new(optional);
            let other = Box::new(other);
            return (Node::OptionalOr { optional, other, unwrap: function.name == "orValue" }, kind);
        }

        let call = Call {
            function,
            style,
            arguments,
            argument_types: kinds.iter().map(Type::to_static).collect(),
            result_type: kind.to_static(),
        };
        (Node::Call(call), kind)
    }

    /// Resolves overloads and returns the result type.
    fn result_type(&mut self, id: u64, function: &Function, style: CallStyle, kinds: &[Type<'s>]) -> Type<'s> {
        let mut return_type: Option<Type<'s>> = None;
        for overload in &function.overloads {
            if overload.style != style || overload.parameters.len() != kinds.len() {
                continue;
            }

            let mut bound = [None, None];
            if overload.parameters.iter().zip(kinds).all(|(parameter, kind)| parameter.accepts(kind, &mut bound)) {
                let next = overload.result.substitute(&bound);
                // If matching overloads disagree, the type is only known at run time.
                return_type = Some(match return_type {
                    Some(previous) if previous.to_string() != next.to_string() => Type::Dyn,
                    _ => next,
                });
            }
        }

        return_type.unwrap_or_else(|| {
            self.report_no_overload(id, function.name, style, kinds);
            Type::Dyn
        })
    }

    fn report_no_overload(&mut self, id: u64, name: &str, style: CallStyle, kinds: &[Type<'s>]) {
        let kinds: Vec<String> = kinds.iter().map(ToString::to_string).collect();
        let signature = match kinds.split_first() {
            Some((receiver, rest)) if style == CallStyle::Member => format!("{receiver}.({})", rest.join(", ")),
            _ => format!("({})", kinds.join(", ")),
        };
        self.report(id, format!("found no matching overload for '{name}' applied to '{signature}'"));
    }

    /// Checks the argument types of `'%s'.format([a])` if both the format string and the list are literals.
    fn check_format_call(&mut self, id: u64, function: &str, call: &CallExpr) {
        let target = call.target.as_ref().map(|target| &target.expr);
        if let ("format", Some(Expr::Literal(LiteralValue::String(text))), [IdedExpr { expr: Expr::List(list), .. }]) =
            (function, target, &*call.args)
            && let Err(issue) = check_format(text.inner(), &self.last_item_types)
        {
            let item = issue.argument.and_then(|at| list.elements.get(at));
            self.report(item.map_or(id, |item| item.id), issue.message);
        }
    }

    /// Validates literal regular expressions, durations and timestamps at compile time.
    fn check_literal_arguments(&mut self, function: &str, arguments: &[IdedExpr], style: CallStyle) {
        let at = usize::from(style == CallStyle::Global && function == "matches");
        let Some(IdedExpr { id, expr: Expr::Literal(LiteralValue::String(text)) }) = arguments.get(at) else {
            return;
        };

        let valid = match function {
            "matches" | "find" | "findAll"
                if self.pattern_weight < MAX_PATTERN_WEIGHT && !self.patterns.contains_key(text.inner()) =>
            {
                let pattern = Pattern::new(text.inner());
                self.pattern_weight += Pattern::weight_of(text.inner(), &pattern);
                let valid = pattern.is_ok();
                self.patterns.extend(pattern.map(|pattern| (text.inner().to_owned(), Arc::new(pattern))));
                valid
            }
            "duration" => duration::parse_nanos(text.inner()).is_some(),
            "timestamp" => OffsetTime::parse(text.inner()).is_some(),
            _ => true,
        };

        if !valid {
            self.report(*id, format!("invalid {function} argument"));
        }
    }
}
