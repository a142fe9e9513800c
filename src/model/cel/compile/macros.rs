//! CEL macros: calls whose arguments are variable names and expressions over them, not values.

use super::{Compiler, Typed, placeholder};
use crate::node::{Comprehension, ComprehensionKind, Node};
use crate::types::Type;
use crate::value::Value;
use cel::common::ast::{CallExpr, Expr, IdedExpr};

impl<'s> Compiler<'_, 's> {
    /// Expands the call if it is a macro.
    pub(super) fn expand(&mut self, id: u64, call: &CallExpr, depth: usize) -> Option<Typed<'s>> {
        let Some(target) = call.target.as_deref() else {
            return match &*call.args {
                [operand] if call.func_name == "has" => Some(self.has(id, operand, depth)),
                _ => None,
            };
        };

        // (kind, number of variables, whether a filter precedes the last argument)
        let (comprehension, variables, filtered) = match (&*call.func_name, call.args.len()) {
            ("optMap" | "optFlatMap", 2) => return Some(self.optional_map(target, call, depth)),
            ("bind", 3)
                if self.environment.allows_bind && matches!(&target.expr, Expr::Ident(name) if name == "cel") =>
            {
                return Some(self.bind(call, depth));
            }
            ("all", 2) => (ComprehensionKind::All, 1, false),
            ("all", 3) => (ComprehensionKind::All, 2, false),
            ("exists", 2) => (ComprehensionKind::Exists, 1, false),
            ("exists", 3) => (ComprehensionKind::Exists, 2, false),
            ("exists_one" | "existsOne", 2) => (ComprehensionKind::ExistsOne, 1, false),
            ("exists_one" | "existsOne", 3) => (ComprehensionKind::ExistsOne, 2, false),
            ("filter", 2) => (ComprehensionKind::Filter, 1, false),
            ("map", 2) => (ComprehensionKind::List, 1, false),
            ("map", 3) => (ComprehensionKind::List, 1, true),
            ("sortBy", 2) => (ComprehensionKind::Sorted, 1, false),
            ("transformList", 3) => (ComprehensionKind::List, 2, false),
            ("transformList", 4) => (ComprehensionKind::List, 2, true),
            ("transformMap", 3) => (ComprehensionKind::Map, 2, false),
            ("transformMap", 4) => (ComprehensionKind::Map, 2, true),
            ("transformMapEntry", 3) => (ComprehensionKind::Entries, 2, false),
            ("transformMapEntry", 4) => (ComprehensionKind::Entries, 2, true),
            _ => return None,
        };

        let (range_node, range_type) = self.node(target, depth);
        let kinds = self.variable_types(target.id, &range_type, variables == 2);
        let (names, exprs) = call.args.split_at(variables);

        let outer = self.locals.len();
        for (name, kind) in names.iter().zip(kinds.iter()) {
            let name = self.variable_name(name);
            self.locals.push((name, kind.clone()));
        }
        let filter = exprs.first().filter(|_| filtered).map(|filter| self.bool_operand(filter, depth));
        let (body, kind) = match (exprs.last(), comprehension) {
            (None, _) => placeholder(),
            (
                Some(body),
                ComprehensionKind::All
                | ComprehensionKind::Exists
                | ComprehensionKind::ExistsOne
                | ComprehensionKind::Filter,
            ) => (self.bool_operand(body, depth), Type::Bool),
            (Some(body), _) => self.node(body, depth),
        };
        self.locals.truncate(outer);

        let [first, _] = kinds;
        let result = match comprehension {
            ComprehensionKind::All | ComprehensionKind::Exists | ComprehensionKind::ExistsOne => Type::Bool,
            ComprehensionKind::Filter | ComprehensionKind::Sorted => Type::list(first),
            ComprehensionKind::List => Type::list(kind),
            ComprehensionKind::Map => Type::Map(first.into(), kind.into()),
            ComprehensionKind::Entries => kind,
        };

        Some((
            Node::Comprehension(Box::new(Comprehension {
                kind: comprehension,
                range: range_node,
                is_over_list: matches!(range_type, Type::List(_)),
                two_variables: variables == 2,
                filter,
                body,
            })),
            result,
        ))
    }

    fn variable_name(&mut self, expr: &IdedExpr) -> String {
        match &expr.expr {
            Expr::Ident(name) => name.clone(),
            _ => {
                self.report(expr.id, "argument must be a simple name");
                String::new()
            }
        }
    }

    /// The types of a macro's variables when iterating over this type.
    fn variable_types(&mut self, id: u64, kind: &Type<'s>, two_variables: bool) -> [Type<'s>; 2] {
        match kind {
            Type::List(element) if two_variables => [Type::Int, Type::clone(element)],
            Type::List(element) => [Type::clone(element), Type::Dyn],
            Type::Map(key, element) => [Type::clone(key), Type::clone(element)],
            Type::Dyn | Type::Unresolved => [Type::Dyn, Type::Dyn],
            _ => {
                let rule = "cannot be range of a comprehension (must be list, map, or dynamic)";
                self.report(id, format!("expression of type '{kind}' {rule}"));
                [Type::Dyn, Type::Dyn]
            }
        }
    }

    fn has(&mut self, id: u64, operand: &IdedExpr, depth: usize) -> Typed<'s> {
        let Expr::Select(select) = &operand.expr else {
            self.report(operand.id, "invalid argument to has() macro");
            return placeholder();
        };

        if self.is_policy_variables(&select.operand) {
            // A declared variable is always present. As upstream, the test evaluates it, and fails if that fails.
            let (variable, _) = self.composite_variable(id, &select.field, depth);
            return (Node::Bind(Box::new([variable, Node::Constant(Value::Bool(true))])), Type::Bool);
        }

        let (operand, kind) = self.node(&select.operand, depth);
        self.field_type(id, &kind, &select.field);
        (Node::Has(Box::new(operand), select.field.clone().into()), Type::Bool)
    }

    fn bind(&mut self, call: &CallExpr, depth: usize) -> Typed<'s> {
        let [name, value, body] = &*call.args else { return placeholder() };
        let (value, kind) = self.node(value, depth);

        let name = self.variable_name(name);
        self.locals.push((name, kind));
        let (body, body_type) = self.node(body, depth);
        self.locals.pop();

        (Node::Bind(Box::new([value, body])), body_type)
    }

    fn optional_map(&mut self, target: &IdedExpr, call: &CallExpr, depth: usize) -> Typed<'s> {
        let [name, body] = &*call.args else { return placeholder() };
        let (optional, kind) = self.node(target, depth);
        if !matches!(kind, Type::Optional(_) | Type::Dyn | Type::Unresolved) {
            self.report(target.id, format!("expected type 'optional_type(dyn)' but found '{kind}'"));
        }

        let name = self.variable_name(name);
        self.locals.push((name, kind.unwrapped().clone()));
        let (body, body_type) = self.node(body, depth);
        self.locals.pop();

        let flat = call.func_name == "optFlatMap";
        let result_type = if flat { body_type } else { Type::optional(body_type) };
        (Node::OptionalMap { optional: Box::new(optional), body: Box::new(body), flat }, result_type)
    }
}
