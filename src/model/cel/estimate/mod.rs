//! Static cost estimation of a rule, for the largest values that its schema allows.
//!
//! The estimate decides whether a CRD is accepted, so it follows upstream (cel-go's `checker/cost.go`) even where that is
//! imprecise. Macros cost what their expansions do. The [`super::Budget`] limits the actual cost at run time.

mod calls;
mod origin;

use super::expression::Expression;
use super::node::{Comprehension, ComprehensionKind, Element, Node};
use super::schema::Schema;
use super::value::Value;
use origin::{Origin, Step};

const LIST_COST: u64 = 10;
const MAP_COST: u64 = 30;
const OBJECT_COST: u64 = 40;

impl Expression {
    /// The cost when the inputs are the largest values that this schema allows.
    pub fn estimate_cost(&self, inputs: &dyn Schema) -> u64 {
        Estimator { inputs, locals: Vec::new() }.node(&self.compiled().root).cost
    }
}

/// The most characters, bytes, items or entries that a value can have. `None` if it is unbounded.
type Size = Option<u64>;

/// The sizes of the keys and values in a list or map that the expression builds.
#[derive(Clone, Copy)]
struct EntrySizes {
    key: Size,
    value: Size,
}

impl EntrySizes {
    fn of_list(item: Size) -> Self {
        Self { key: Some(1), value: item }
    }

    fn union(left: Option<Self>, right: Option<Self>) -> Option<Self> {
        let (left, right) = left.zip(right)?;
        Some(Self { key: largest([left.key, right.key]), value: largest([left.value, right.value]) })
    }
}

/// What is known about a subexpression.
#[derive(Clone, Copy)]
struct Estimate<'s> {
    cost: u64,
    size: Size,
    entries: Option<EntrySizes>,
    origin: Origin<'s>,
    /// Selecting a field of an optional or of `dyn(…)` costs nothing.
    has_free_fields: bool,
}

impl<'s> Estimate<'s> {
    fn computed(cost: u64, size: Size) -> Self {
        Self { cost, size, entries: None, origin: Origin::Computed, has_free_fields: false }
    }

    fn scalar(cost: u64) -> Self {
        Self::computed(cost, Some(1))
    }

    fn optional(cost: u64) -> Self {
        Self { has_free_fields: true, ..Self::computed(cost, None) }
    }

    fn located(cost: u64, origin: Origin<'s>) -> Self {
        Self { origin, ..Self::computed(cost, origin.size()) }
    }
}

fn largest(sizes: impl IntoIterator<Item = Size>) -> Size {
    sizes.into_iter().try_fold(0, |max: u64, size| Some(max.max(size?)))
}

fn total(costs: impl IntoIterator<Item = u64>) -> u64 {
    costs.into_iter().fold(0, u64::saturating_add)
}

struct Estimator<'s> {
    inputs: &'s dyn Schema,
    /// The variables of the enclosing macros.
    locals: Vec<Estimate<'s>>,
}

impl<'s> Estimator<'s> {
    fn node(&mut self, node: &Node) -> Estimate<'s> {
        match node {
            // A type name is an identifier, and every identifier is taken for the input.
            Node::Input(_) | Node::Constant(Value::Type(_)) => Estimate::located(1, Origin::Schema(self.inputs)),
            Node::Constant(Value::Text(text)) => Estimate::computed(0, Some(text.chars().count() as u64)),
            Node::Constant(Value::Bytes(bytes)) => Estimate::computed(0, Some(bytes.len() as u64)),
            Node::Constant(_) => Estimate::scalar(0),
            Node::Local(index) => self.locals.get(*index).copied().unwrap_or(Estimate::computed(1, None)),
            Node::CompositeVariable(_) => Estimate::computed(2, None),
            Node::Select(operand, name) => self.select(operand, name),
            Node::SelectOptional(operand, _) => Estimate::optional(self.node(operand).cost.saturating_add(1)),
            Node::Has(operand, _) => Estimate::scalar(self.node(operand).cost),
            Node::Not(operand) => Estimate::scalar(self.node(operand).cost.saturating_add(1)),
            Node::And(terms) | Node::Or(terms) => Estimate::scalar(self.cost_of(terms)),
            Node::If(parts) => self.conditional(parts),
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Construct(_, fields) => {
                let cost = self.cost_of(fields.iter().map(|(_, element)| &element.value));
                Estimate::computed(cost.saturating_add(OBJECT_COST), None)
            }
            Node::Call(call) => self.call(call),
            Node::OptionalOr { optional, other, unwrap } => {
                let cost = self.cost_of([&**optional, &**other]).saturating_add(1);
                if *unwrap { Estimate::computed(cost, None) } else { Estimate::optional(cost) }
            }
            Node::OptionalMap { optional, body, flat } => {
                let operand = self.node(optional).cost;
                let value = Estimate::computed(operand.saturating_add(1), None);
                let bound = self.bind(value, body).cost;

                Estimate::optional(total([operand, 1, bound, u64::from(!*flat)]))
            }
            Node::Bind(parts) => {
                let [value, body] = &**parts;
                let value = self.node(value);
                self.bind(value, body)
            }
            Node::Comprehension(comprehension) => self.comprehension(comprehension),
        }
    }

    fn cost_of<'n>(&mut self, nodes: impl IntoIterator<Item = &'n Node>) -> u64 {
        total(nodes.into_iter().map(|node| self.node(node).cost))
    }

    fn select(&mut self, operand: &Node, name: &str) -> Estimate<'s> {
        let operand = self.node(operand);
        let cost = operand.cost.saturating_add(u64::from(!operand.has_free_fields));
        let origin = operand.origin.step(Step::Field(name), self.inputs);

        Estimate { has_free_fields: operand.has_free_fields, ..Estimate::located(cost, origin) }
    }

    fn conditional(&mut self, parts: &[Node; 3]) -> Estimate<'s> {
        let [condition, yes, no] = parts.each_ref().map(|part| self.node(part));
        let cost = condition.cost.saturating_add(yes.cost.max(no.cost));

        Estimate {
            entries: EntrySizes::union(yes.entries, no.entries),
            ..Estimate::computed(cost, largest([yes.size, no.size]))
        }
    }

    fn list(&mut self, items: &[Element]) -> Estimate<'s> {
        let items: Vec<Estimate<'s>> = items.iter().map(|item| self.node(&item.value)).collect();
        let cost = total(items.iter().map(|item| item.cost)).saturating_add(LIST_COST);
        let entries = EntrySizes::of_list(largest(items.iter().map(|item| item.size)));

        Estimate { entries: Some(entries), ..Estimate::computed(cost, Some(items.len() as u64)) }
    }

    fn map(&mut self, entries: &[(Node, Element)]) -> Estimate<'s> {
        let keys: Vec<Estimate<'s>> = entries.iter().map(|(key, _)| self.node(key)).collect();
        let values: Vec<Estimate<'s>> = entries.iter().map(|(_, element)| self.node(&element.value)).collect();

        let cost = total(keys.iter().chain(&values).map(|part| part.cost)).saturating_add(MAP_COST);
        let sizes = EntrySizes {
            key: largest(keys.iter().map(|key| key.size)),
            value: largest(values.iter().map(|value| value.size)),
        };

        Estimate { entries: Some(sizes), ..Estimate::computed(cost, Some(entries.len() as u64)) }
    }

    /// A binding expands to a loop over an empty list.
    fn bind(&mut self, value: Estimate<'s>, body: &Node) -> Estimate<'s> {
        self.locals.push(Estimate { cost: 1, ..value });
        let result = self.node(body);
        self.locals.pop();

        Estimate { cost: total([LIST_COST, value.cost, result.cost]), origin: Origin::Computed, ..result }
    }

    fn push_variables(&mut self, comprehension: &Comprehension, range: &Estimate<'s>) {
        let inputs = self.inputs;
        let variable = |step: Step<'_>, entry_size: Size| {
            let located = Estimate::located(1, range.origin.step(step, inputs));
            Estimate { size: located.size.or(entry_size), ..located }
        };

        let key_step = if comprehension.is_over_list { Step::Index } else { Step::Key };
        let key = variable(key_step, range.entries.and_then(|entries| entries.key));
        let value = variable(Step::Element, range.entries.and_then(|entries| entries.value));

        if comprehension.two_variables {
            self.locals.extend([key, value]);
        } else {
            self.locals.push(if comprehension.is_over_list { value } else { key });
        }
    }

    fn comprehension(&mut self, comprehension: &Comprehension) -> Estimate<'s> {
        let range = self.node(&comprehension.range);

        let outer_count = self.locals.len();
        self.push_variables(comprehension, &range);
        let variable_size = self.locals.last().and_then(|variable| variable.size);
        let filter_cost = self.cost_of(&comprehension.filter);
        let body = self.node(&comprehension.body);
        self.locals.truncate(outer_count);

        // The cost of the accumulator: once for its initial value and the result, and in each iteration.
        let (fixed_cost, step_cost) = match comprehension.kind {
            ComprehensionKind::All => (1, 3),
            ComprehensionKind::Exists => (1, 4),
            ComprehensionKind::ExistsOne => (2, 2),
            ComprehensionKind::Filter => (LIST_COST + 1, LIST_COST + 3),
            ComprehensionKind::List | ComprehensionKind::Sorted => (LIST_COST + 1, LIST_COST + 2),
            ComprehensionKind::Map => (MAP_COST + 1, 3),
            ComprehensionKind::Entries => (MAP_COST + 1, 2),
        };
        let iterations = range.size.unwrap_or(u64::MAX);
        let loop_cost = iterations.saturating_mul(total([step_cost, filter_cost, body.cost]));
        let cost = total([range.cost, fixed_cost, loop_cost]);

        let list_of =
            |item: Size| Estimate { entries: Some(EntrySizes::of_list(item)), ..Estimate::computed(cost, range.size) };
        match comprehension.kind {
            ComprehensionKind::All | ComprehensionKind::Exists | ComprehensionKind::ExistsOne => Estimate::scalar(cost),
            ComprehensionKind::Filter => list_of(variable_size),
            ComprehensionKind::List => list_of(body.size),
            ComprehensionKind::Map | ComprehensionKind::Entries => Estimate::computed(cost, range.size),
            ComprehensionKind::Sorted => {
                let sorted = calls::pairwise(iterations, 2.0);
                Estimate::computed(total([cost, LIST_COST + 2, sorted.cost]), sorted.size)
            }
        }
    }
}
