//! What a rule costs for the largest values that its schema allows.
//!
//! Counted are loops and searches, by upstream's prices; other calls are free. The result is never above upstream's, so that no
//! definition is refused that Kubernetes takes. What it misses, the [`super::Budget`] ends when the rule runs.

use super::escape::unescape;
use super::expression::Expression;
use super::node::{Call, Fold, Gather, Node};
use super::schema::{Kind, Known, Schema};
use super::value::Value;
use cel::common::ast::operators;

impl Expression {
    /// What it costs when its inputs are the largest values of this schema.
    pub fn estimate(&self, inputs: &dyn Schema) -> u64 {
        Estimate { inputs, locals: Vec::new() }.node(&self.parts().root).0
    }
}

struct Estimate<'s> {
    inputs: &'s dyn Schema,
    /// The schemas of the variables of the macros around this place.
    locals: Vec<Known<'s>>,
}

impl<'s> Estimate<'s> {
    /// The cost of a part, and the schema of its value.
    fn node(&mut self, node: &Node) -> (u64, Known<'s>) {
        let cost = match node {
            Node::Input(_) => return (1, Some(self.inputs)),
            Node::Local(at) => return (1, self.locals.get(*at).copied().flatten()),
            Node::Select(of, name) => {
                let (cost, of) = self.node(of);
                let found = of.and_then(|of| field(of, name));
                return (cost.saturating_add(found.is_some().into()), found);
            }
            Node::Constant(_) | Node::Defined(_) | Node::Map(_) | Node::Construct(..) | Node::Bind(_) => 0,
            Node::SelectOptional(of, _) | Node::Has(of, _) | Node::Not(of) => self.node(of).0,
            Node::OptionalMap { optional, .. } => self.node(optional).0,
            Node::Otherwise { optional, other, .. } => self.sum([&**optional, &**other]),
            Node::And(terms) | Node::Or(terms) => self.sum(terms),
            Node::List(items) => self.sum(items.iter().map(|(item, _)| item)),
            Node::If(parts) => {
                let [condition, yes, no] = parts.each_ref().map(|part| self.node(part).0);
                condition.saturating_add(yes.max(no))
            }
            Node::Call(call) => self.call(call),
            Node::Fold(fold) => self.fold(fold),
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
            schema.filter(|schema| schema.kind() == kind).map_or(0, |schema| schema.size_most())
        };
        let sought = match call.arguments.get(1) {
            Some(Node::Constant(Value::Text(text))) => text.chars().count() as u64,
            _ => 0,
        };
        let own = match call.function.name {
            "matches" if call.member => size(0, Kind::Text).div_ceil(10).saturating_mul(sought.div_ceil(4)),
            "contains" => size(0, Kind::Text).div_ceil(10).saturating_mul(sought.div_ceil(10)),
            operators::IN => size(1, Kind::List),
            _ => 0,
        };
        found.iter().fold(own, |sum, (cost, _)| sum.saturating_add(*cost))
    }

    fn fold(&mut self, fold: &Fold) -> u64 {
        let (before, over) = self.node(&fold.over);
        let element = over.and_then(|over| over.element());
        let outer = self.locals.len();
        match over.map(|over| over.kind()) {
            _ if fold.pairs => self.locals.extend([None, element]),
            Some(Kind::List) => self.locals.push(element),
            _ => self.locals.push(None),
        }
        let step = match fold.gather {
            Gather::All => 3,
            Gather::Exists => 4,
            _ => 2,
        };
        let each = self.sum(fold.filter.iter().chain([&fold.body])).saturating_add(step);
        self.locals.truncate(outer);
        before.saturating_add(over.map_or(0, |over| over.size_most()).saturating_mul(each))
    }
}

fn field<'s>(of: &'s dyn Schema, name: &str) -> Known<'s> {
    match of.kind() {
        Kind::Map => of.element(),
        _ => of.field(name).or_else(|| of.field(&unescape(name)?)),
    }
}
