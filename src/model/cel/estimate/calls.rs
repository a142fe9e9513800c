//! The estimated cost of functions and operators: cel-go's, and those of the Kubernetes libraries.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/cost.go`.

use super::origin::{Origin, Step};
use super::{EntrySizes, Estimate, Estimator, LIST_COST, Size, total};
use crate::node::{Call, CallStyle, Node};
use crate::types::Type;
use crate::value::Value;

/// The cost of reading one character or byte.
const TRAVERSAL_FACTOR: f64 = 0.1;
/// The cost of one character of a regular expression, for each unit of the text's cost.
const PATTERN_FACTOR: f64 = 0.25;
/// The assumed length of the regular expression of a named format.
const FORMAT_PATTERN_LENGTH: f64 = 128.0;

/// The cost of a function without that of its arguments, and the size of its result.
pub(super) struct Work {
    pub cost: u64,
    pub size: Size,
}

impl Work {
    fn costing(cost: u64) -> Self {
        Self { cost, size: None }
    }

    fn sized(cost: u64, size: u64) -> Self {
        Self { cost, size: Some(size) }
    }

    fn new_list(size: u64, factor: f64) -> Self {
        Self::sized(scaled(size, factor).saturating_add(LIST_COST + 1), size)
    }
}

/// A function that compares all pairs of a list's items.
pub(super) fn pairwise(size: u64, factor: f64) -> Work {
    Work::new_list(size.saturating_mul(size), factor)
}

/// The conversion to an integer saturates.
fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

fn traversal(size: u64) -> u64 {
    scaled(size, TRAVERSAL_FACTOR)
}

fn search(text_size: u64, pattern_size: u64) -> u64 {
    traversal(text_size.saturating_add(1)).saturating_mul(scaled(pattern_size, PATTERN_FACTOR))
}

fn is_scalar(kind: &Type<'_>) -> bool {
    use Type::{Bool, Double, Duration, Int, Timestamp, Uint};
    matches!(kind.unwrapped(), Bool | Double | Duration | Int | Timestamp | Uint)
}

fn may_be_text(kind: &Type<'_>) -> bool {
    matches!(kind, Type::Text | Type::Bytes | Type::Dyn)
}

/// An argument of a call, or its receiver.
struct Argument<'a, 's> {
    node: &'a Node,
    kind: &'a Type<'static>,
    estimate: Estimate<'s>,
    /// [`u64::MAX`] if it is unbounded.
    size: u64,
    /// The size of its items, if it is a list in the input.
    item_size: u64,
}

impl Argument<'_, '_> {
    fn integer_literal(&self) -> Option<u64> {
        match self.node {
            Node::Constant(Value::Int(integer)) => Some(u64::try_from(*integer).unwrap_or(0)),
            _ => None,
        }
    }

    fn is_list_of_text(&self) -> bool {
        matches!(self.kind, Type::List(item) if matches!(**item, Type::Text | Type::Bytes))
    }
}

impl<'s> Estimator<'s> {
    pub(super) fn call(&mut self, call: &Call) -> Estimate<'s> {
        let typed_nodes = call.arguments.iter().zip(&call.argument_types);
        let arguments: Vec<Argument<'_, 's>> = typed_nodes.map(|(node, kind)| self.argument(node, kind)).collect();

        let work = function_work(call, &arguments);
        let cost = total(arguments.iter().map(|argument| argument.estimate.cost)).saturating_add(work.cost);
        let result = Estimate {
            has_free_fields: matches!(call.result_type, Type::Optional(_)),
            ..Estimate::computed(cost, work.size.or(is_scalar(&call.result_type).then_some(1)))
        };

        match (call.function.name, arguments.as_slice()) {
            ("dyn", [value]) => Estimate { cost, origin: Origin::Computed, has_free_fields: true, ..value.estimate },
            ("_+_", [left, right]) => {
                Estimate { entries: EntrySizes::union(left.estimate.entries, right.estimate.entries), ..result }
            }
            ("_[_]", [container, _]) if !matches!(container.kind, Type::Optional(_)) => {
                let element = Estimate::located(cost, container.estimate.origin.step(Step::Element, self.inputs));
                Estimate { size: container.estimate.entries.map_or(element.size, |entries| entries.value), ..element }
            }
            _ => result,
        }
    }

    fn argument<'a>(&mut self, node: &'a Node, kind: &'a Type<'static>) -> Argument<'a, 's> {
        let estimate = self.node(node);
        let size = estimate.size.unwrap_or(if is_scalar(kind) { 1 } else { u64::MAX });
        let item_size = match estimate.origin {
            Origin::Computed => None,
            origin => origin.step(Step::Element, self.inputs).size(),
        };

        Argument { node, kind, estimate, size, item_size: item_size.unwrap_or(u64::MAX) }
    }
}

fn function_work(call: &Call, arguments: &[Argument<'_, '_>]) -> Work {
    let name = call.function.name;

    operator_work(name, arguments)
        .or_else(|| list_work(name, arguments))
        .or_else(|| string_work(name, arguments).filter(|_| call.style == CallStyle::Member))
        .or_else(|| conversion_work(name, arguments))
        .unwrap_or(Work::costing(1))
}

fn operator_work(name: &str, arguments: &[Argument<'_, '_>]) -> Option<Work> {
    let [left, right] = arguments else { return None };
    let comparison = traversal(left.size.min(right.size));
    let sum = left.size.saturating_add(right.size);
    let may_both_be_text = may_be_text(left.kind) && may_be_text(right.kind);

    Some(match (name, left.kind, right.kind) {
        ("_==_", Type::Named(_), Type::Named(_)) => Work::costing(1),
        ("_==_" | "_!=_", ..) => Work::costing(comparison),
        ("_<_" | "_<=_" | "_>_" | "_>=_", ..) if may_both_be_text => Work::costing(comparison),
        ("_+_", Type::List(_), _) | ("_+_", _, Type::List(_)) => Work::sized(1, sum),
        ("_+_", ..) if may_both_be_text => Work::sized(traversal(sum), sum),
        ("@in", _, Type::List(_) | Type::Dyn) => Work::costing(right.size),
        _ => return None,
    })
}

fn list_work(name: &str, arguments: &[Argument<'_, '_>]) -> Option<Work> {
    Some(match (name, arguments) {
        ("isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf", [list, ..]) => match list.kind {
            Type::List(_) => {
                let item_cost = if list.is_list_of_text() { traversal(list.item_size) } else { 0 };
                Work::costing(list.size.saturating_mul(item_cost.saturating_add(1)))
            }
            _ => Work::costing(traversal(list.size)),
        },
        ("join", [list, separator @ ..]) => {
            let separator_size = separator.first().map_or(0, |separator| separator.size);
            let separators = separator_size.saturating_mul(list.size.saturating_sub(1));
            let size = list.size.saturating_mul(list.item_size).saturating_add(separators);

            Work::sized(traversal(size), size)
        }
        ("slice", [list, start, end]) => {
            let end = end.integer_literal().unwrap_or(list.size);
            Work::new_list(end.saturating_sub(start.integer_literal().unwrap_or(0)), 1.0)
        }
        ("lists.range", [count]) => Work::new_list(count.integer_literal().unwrap_or(u64::MAX), 1.0),
        ("reverse" | "flatten", [list]) => Work::new_list(list.size, 1.0),
        ("flatten", [list, depth]) => Work::new_list(list.size, depth.integer_literal().unwrap_or(u64::MAX) as f64),
        ("sort", [list]) if list.is_list_of_text() => pairwise(list.size, 2.0 + TRAVERSAL_FACTOR),
        ("sort" | "distinct", [list]) => pairwise(list.size, 2.0),
        ("sets.contains" | "sets.intersects" | "sets.equivalent", [left, right]) => {
            let passes = if name == "sets.equivalent" { 2.0 } else { 1.0 };
            Work::costing(scaled(left.size.saturating_mul(right.size), passes).saturating_add(1))
        }
        _ => return None,
    })
}

/// The methods of strings.
fn string_work(name: &str, arguments: &[Argument<'_, '_>]) -> Option<Work> {
    let (text, rest) = arguments.split_first()?;
    let copy_cost = scaled(text.size, 2.0 * TRAVERSAL_FACTOR);

    Some(match (name, rest) {
        ("startsWith" | "endsWith", [part]) => Work::costing(traversal(part.size)),
        ("contains", [part]) => Work::costing(traversal(text.size).saturating_mul(traversal(part.size))),
        ("matches", [pattern]) => Work::costing(search(text.size, pattern.size)),
        ("find" | "findAll", [pattern, ..]) => Work::sized(search(text.size, pattern.size), text.size),
        ("lowerAscii" | "upperAscii" | "substring" | "trim", _) => Work::sized(traversal(text.size), text.size),
        ("format", [_]) => Work::costing(traversal(text.size)),
        ("split", [_, limit @ ..]) => {
            Work::sized(copy_cost, limit.first().and_then(Argument::integer_literal).unwrap_or(text.size))
        }
        ("replace", [old, new, ..]) => Work::sized(copy_cost, replaced_size(text.size, old, new.size)),
        _ => return None,
    })
}

fn replaced_size(text_size: u64, old: &Argument<'_, '_>, new_size: u64) -> u64 {
    let shortest_match = if matches!(old.node, Node::Constant(_)) { old.size } else { 0 };

    if shortest_match == 0 {
        text_size.saturating_add(1).saturating_mul(new_size).saturating_add(text_size)
    } else if new_size <= shortest_match {
        text_size
    } else {
        text_size.div_ceil(shortest_match).saturating_mul(new_size)
    }
}

/// The functions that parse or convert a string.
fn conversion_work(name: &str, arguments: &[Argument<'_, '_>]) -> Option<Work> {
    let parse_cost = |value: &Argument<'_, '_>| if may_be_text(value.kind) { traversal(value.size) } else { 0 };

    Some(match (name, arguments) {
        ("bytes", [text]) if matches!(text.kind, Type::Text | Type::Dyn) => {
            Work::sized(traversal(text.size), text.size.saturating_mul(4))
        }
        ("string", [bytes]) if matches!(bytes.kind, Type::Bytes | Type::Dyn) => {
            Work::sized(traversal(bytes.size), bytes.size)
        }
        ("strings.quote", [text]) => Work::sized(traversal(text.size), text.size.saturating_add(1).saturating_mul(2)),
        ("url", [text]) => Work::sized(traversal(text.size), text.size),
        ("ip" | "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver", [text, ..])
            if may_be_text(text.kind) =>
        {
            Work::costing(traversal(text.size))
        }
        ("ip.isCanonical", [text]) => Work::costing(scaled(text.size, 2.0 * TRAVERSAL_FACTOR)),
        ("containsIP", [_, address]) => Work::costing(parse_cost(address).saturating_add(4)),
        ("containsCIDR", [_, network]) => Work::costing(parse_cost(network).saturating_add(7)),
        ("validate", [_, text]) => Work::costing(scaled(traversal(text.size), FORMAT_PATTERN_LENGTH * PATTERN_FACTOR)),
        _ => return None,
    })
}
