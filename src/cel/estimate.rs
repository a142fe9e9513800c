//! Static cost estimation of a rule, for the largest values that its schema allows.
//!
//! Counts loops and searches at upstream's costs; other calls are free. The estimate never exceeds upstream's, so no
//! CRD that Kubernetes accepts is rejected. The [`super::Budget`] catches the rest at run time.

use super::escape::unescape;
use super::expression::Expression;
use super::node::{Call, Comprehension, ComprehensionKind, Node};
use super::schema::{Kind, OptionalSchema, Schema};
use super::value::Value;
use cel::common::ast::operators;

impl Expression {
    /// The cost when the inputs are the largest values that this schema allows.
    pub fn estimate_cost(&self, inputs: &dyn Schema) -> u64 {
        CostEstimator { inputs, locals: Vec::new() }.node(&self.compiled().root).0
    }
}

struct CostEstimator<'s> {
    inputs: &'s dyn Schema,
    /// Schemas of the variables of the enclosing macros.
    locals: Vec<OptionalSchema<'s>>,
}

impl<'s> CostEstimator<'s> {
    /// The cost of a subexpression, and the schema of its value.
    fn node(&mut self, node: &Node) -> (u64, OptionalSchema<'s>) {
        let cost = match node {
            Node::Input(_) => return (1, Some(self.inputs)),
            Node::Local(at) => return (1, self.locals.get(*at).copied().flatten()),
            Node::Select(operand, name) => {
                let (cost, operand) = self.node(operand);
                let found = operand.and_then(|operand| field(operand, name));
                return (cost.saturating_add(found.is_some().into()), found);
            }
            Node::Constant(_) | Node::CompositeVariable(_) | Node::Map(_) | Node::Construct(..) | Node::Bind(_) => 0,
            Node::SelectOptional(operand, _) | Node::Has(operand, _) | Node::Not(operand) => self.node(operand).0,
            Node::OptionalMap { optional, .. } => self.node(optional).0,
            Node::OptionalOr { optional, other, .. } => self.sum([&**optional, &**other]),
            Node::And(terms) | Node::Or(terms) => self.sum(terms),
            Node::List(items) => self.sum(items.iter().map(|(item, _)| item)),
            Node::If(parts) => {
                let [condition, yes, no] = parts.each_ref().map(|part| self.node(part).0);
                condition.saturating_add(yes.max(no))
            }
            Node::Call(call) => self.call(call),
            Node::Comprehension(fold) => self.fold(fold),
        };
        (cost, None)
    }

    fn sum<'n>(&mut self, parts: impl IntoIterator<Item = &'n Node>) -> u64 {
        parts.into_iter().fold(0, |sum: u64, part| sum.saturating_add(self.node(part).0))
    }

    fn call(&mut self, call: &Call) -> u64 {
        let found: Vec<_> = call.arguments.iter().map(|argument| self.node(argument)).collect();
        let size = |at: usize, kind: Kind| {
            let schema = found.get(at).and_then(|(_, schema)| *schema);
            schema.filter(|schema| schema.kind() == kind).map_or(0, |schema| schema.max_size())
        };
        let needle_len = match call.arguments.get(1) {
            Some(Node::Constant(Value::Text(text))) => text.chars().count() as u64,
            _ => 0,
        };
        let call_cost = match call.function.name {
            "matches" if call.is_member => size(0, Kind::Text).div_ceil(10).saturating_mul(needle_len.div_ceil(4)),
            "contains" => size(0, Kind::Text).div_ceil(10).saturating_mul(needle_len.div_ceil(10)),
            operators::IN => size(1, Kind::List),
            _ => 0,
        };
        found.iter().fold(call_cost, |sum, (cost, _)| sum.saturating_add(*cost))
    }

    fn fold(&mut self, fold: &Comprehension) -> u64 {
        let (range_cost, over) = self.node(&fold.range);
        let element = over.and_then(|over| over.element());
        let outer = self.locals.len();
        match over.map(|over| over.kind()) {
            _ if fold.two_variables => self.locals.extend([None, element]),
            Some(Kind::List) => self.locals.push(element),
            _ => self.locals.push(None),
        }
        let step = match fold.kind {
            ComprehensionKind::All => 3,
            ComprehensionKind::Exists => 4,
            _ => 2,
        };
        let per_item = self.sum(fold.filter.iter().chain([&fold.body])).saturating_add(step);
        self.locals.truncate(outer);
        range_cost.saturating_add(over.map_or(0, |over| over.max_size()).saturating_mul(per_item))
    }
}

fn field<'s>(schema: &'s dyn Schema, name: &str) -> OptionalSchema<'s> {
    match schema.kind() {
        Kind::Map => schema.element(),
        _ => schema.field(name).or_else(|| schema.field(&unescape(name)?)),
    }
}
