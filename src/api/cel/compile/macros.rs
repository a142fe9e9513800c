//! Macros: calls whose arguments are no values, but names and expressions over them.

use super::{Compiler, Typed, nothing};
use crate::cel::node::{Fold, Gather, Node};
use crate::cel::types::Type;
use cel::common::ast::{CallExpr, Expr, IdedExpr};

impl<'s> Compiler<'_, 's> {
    /// What a call stands for, if it is one of a macro.
    pub(super) fn expand(&mut self, id: u64, call: &CallExpr, depth: usize) -> Option<Typed<'s>> {
        let Some(target) = call.target.as_deref() else {
            return match &*call.args {
                [of] if call.func_name == "has" => Some(self.has(id, of, depth)),
                _ => None,
            };
        };
        // What comes of it, how many variables it has, and whether a condition stands before the last argument.
        let (gather, variables, filtered) = match (&*call.func_name, call.args.len()) {
            ("optMap" | "optFlatMap", 2) => return Some(self.optional_map(target, call, depth)),
            ("bind", 3) if self.environment.binds && matches!(&target.expr, Expr::Ident(name) if name == "cel") => {
                return Some(self.bind(call, depth));
            }
            ("all", 2) => (Gather::All, 1, false),
            ("all", 3) => (Gather::All, 2, false),
            ("exists", 2) => (Gather::Exists, 1, false),
            ("exists", 3) => (Gather::Exists, 2, false),
            ("exists_one" | "existsOne", 2) => (Gather::ExistsOne, 1, false),
            ("exists_one" | "existsOne", 3) => (Gather::ExistsOne, 2, false),
            ("filter", 2) => (Gather::Filter, 1, false),
            ("map", 2) => (Gather::List, 1, false),
            ("map", 3) => (Gather::List, 1, true),
            ("sortBy", 2) => (Gather::Sorted, 1, false),
            ("transformList", 3) => (Gather::List, 2, false),
            ("transformList", 4) => (Gather::List, 2, true),
            ("transformMap", 3) => (Gather::Map, 2, false),
            ("transformMap", 4) => (Gather::Map, 2, true),
            ("transformMapEntry", 3) => (Gather::Entries, 2, false),
            ("transformMapEntry", 4) => (Gather::Entries, 2, true),
            _ => return None,
        };
        let (over, range) = self.node(target, depth);
        let kinds = self.range(target.id, &range, variables == 2);
        let (names, parts) = call.args.split_at(variables);
        let outer = self.locals.len();
        for (name, kind) in names.iter().zip(kinds.iter()) {
            let name = self.variable(name);
            self.locals.push((name, kind.clone()));
        }
        let filter = parts.first().filter(|_| filtered).map(|filter| self.truth(filter, depth));
        let (body, kind) = match (parts.last(), gather) {
            (None, _) => nothing(),
            (Some(body), Gather::All | Gather::Exists | Gather::ExistsOne | Gather::Filter) => {
                (self.truth(body, depth), Type::Bool)
            }
            (Some(body), _) => self.node(body, depth),
        };
        self.locals.truncate(outer);
        let [first, _] = kinds;
        let result = match gather {
            Gather::All | Gather::Exists | Gather::ExistsOne => Type::Bool,
            Gather::Filter | Gather::Sorted => Type::list(first),
            Gather::List => Type::list(kind),
            Gather::Map => Type::Map(first.into(), kind.into()),
            Gather::Entries => kind,
        };
        Some((Node::Fold(Box::new(Fold { gather, over, pairs: variables == 2, filter, body })), result))
    }

    /// The name that a macro gives to a value.
    fn variable(&mut self, part: &IdedExpr) -> String {
        match &part.expr {
            Expr::Ident(name) => name.clone(),
            _ => {
                self.wrong(part.id, "argument must be a simple name");
                String::new()
            }
        }
    }

    /// The types of a macro's variables over a value of this type.
    fn range(&mut self, id: u64, kind: &Type<'s>, pairs: bool) -> [Type<'s>; 2] {
        match kind {
            Type::List(of) if pairs => [Type::Int, Type::clone(of)],
            Type::List(of) => [Type::clone(of), Type::Dyn],
            Type::Map(key, of) => [Type::clone(key), Type::clone(of)],
            Type::Dyn | Type::Open => [Type::Dyn, Type::Dyn],
            _ => {
                let rule = "cannot be range of a comprehension (must be list, map, or dynamic)";
                self.wrong(id, format!("expression of type '{kind}' {rule}"));
                [Type::Dyn, Type::Dyn]
            }
        }
    }

    fn has(&mut self, id: u64, of: &IdedExpr, depth: usize) -> Typed<'s> {
        let Expr::Select(select) = &of.expr else {
            self.wrong(of.id, "invalid argument to has() macro");
            return nothing();
        };
        let (operand, kind) = self.node(&select.operand, depth);
        self.field(id, &kind, &select.field);
        (Node::Has(Box::new(operand), select.field.clone().into()), Type::Bool)
    }

    fn bind(&mut self, call: &CallExpr, depth: usize) -> Typed<'s> {
        let [name, value, body] = &*call.args else { return nothing() };
        let (value, kind) = self.node(value, depth);
        let name = self.variable(name);
        self.locals.push((name, kind));
        let (body, found) = self.node(body, depth);
        self.locals.pop();
        (Node::Bind(Box::new([value, body])), found)
    }

    fn optional_map(&mut self, target: &IdedExpr, call: &CallExpr, depth: usize) -> Typed<'s> {
        let [name, body] = &*call.args else { return nothing() };
        let (optional, kind) = self.node(target, depth);
        if !matches!(kind, Type::Optional(_) | Type::Dyn | Type::Open) {
            self.wrong(target.id, format!("expected type 'optional_type(dyn)' but found '{kind}'"));
        }
        let name = self.variable(name);
        self.locals.push((name, kind.unwrapped().clone()));
        let (body, found) = self.node(body, depth);
        self.locals.pop();
        let flat = call.func_name == "optFlatMap";
        let found = if flat { found } else { Type::optional(found) };
        (Node::OptionalMap { optional: Box::new(optional), body: Box::new(body), flat }, found)
    }
}
