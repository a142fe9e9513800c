//! The compiled expression tree, with names resolved and macros expanded.

use super::expression::Expression;
use super::library::Function;
use super::text::Text;
use super::types::Type;
use super::value::Value;
use std::sync::Arc;

pub(super) enum Node {
    Constant(Value<'static>),
    /// An input variable.
    Input(Arc<str>),
    /// A macro variable, indexed from the outermost.
    Local(usize),
    /// `variables.NAME`
    CompositeVariable(Arc<CompositeVariable>),
    /// `a.b`
    Select(Box<Node>, Text<'static>),
    /// `a.?b`
    SelectOptional(Box<Node>, Text<'static>),
    /// `has(a.b)`
    Has(Box<Node>, Text<'static>),
    Not(Box<Node>),
    And(Vec<Node>),
    Or(Vec<Node>),
    /// `a ? b : c`
    If(Box<[Node; 3]>),
    List(Vec<Element>),
    /// Keys and their values.
    Map(Vec<(Node, Element)>),
    /// An object literal: its type name, and its fields by name.
    Construct(Text<'static>, Vec<(Text<'static>, Element)>),
    Call(Call),
    /// `a.or(b)`, `a.orValue(b)`: the second is evaluated only if the first has no value.
    OptionalOr {
        optional: Box<Node>,
        other: Box<Node>,
        unwrap: bool,
    },
    /// `a.optMap(x, b)`, `a.optFlatMap(x, b)`.
    OptionalMap {
        optional: Box<Node>,
        body: Box<Node>,
        flat: bool,
    },
    /// `cel.bind(x, a, b)`
    Bind(Box<[Node; 2]>),
    Comprehension(Box<Comprehension>),
}

impl Node {
    /// Whether this node or a descendant matches. Does not descend into composite variables.
    pub fn any(&self, predicate: &impl Fn(&Self) -> bool) -> bool {
        let within = |node: &Self| node.any(predicate);
        predicate(self)
            || match self {
                Self::Constant(_) | Self::Input(_) | Self::Local(_) | Self::CompositeVariable(_) => false,
                Self::Select(operand, _)
                | Self::SelectOptional(operand, _)
                | Self::Has(operand, _)
                | Self::Not(operand) => within(operand),
                Self::And(all) | Self::Or(all) => all.iter().any(within),
                Self::If(parts) => parts.iter().any(within),
                Self::Bind(parts) => parts.iter().any(within),
                Self::List(items) => items.iter().any(|item| within(&item.value)),
                Self::Map(entries) => entries.iter().any(|(key, element)| within(key) || within(&element.value)),
                Self::Construct(_, fields) => fields.iter().any(|(_, element)| within(&element.value)),
                Self::Call(call) => call.arguments.iter().any(within),
                Self::OptionalOr { optional, other: second, .. } | Self::OptionalMap { optional, body: second, .. } => {
                    within(optional) || within(second)
                }
                Self::Comprehension(fold) => {
                    within(&fold.range) || within(&fold.body) || fold.filter.as_ref().is_some_and(within)
                }
            }
    }
}

/// An item of a list literal, or a value in a map or object literal.
pub(super) struct Element {
    pub value: Node,
    /// Marked with `?`: the element is left out if its value is an empty optional.
    pub is_optional: bool,
}

/// How a function is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallStyle {
    /// `size(a)`, and all operators.
    Global,
    /// `a.size()`
    Member,
}

/// A function call. The receiver, if any, is the first argument.
pub(super) struct Call {
    pub function: &'static Function,
    pub style: CallStyle,
    pub arguments: Vec<Node>,
    pub argument_types: Vec<Type<'static>>,
    pub result_type: Type<'static>,
}

/// A macro over the items of a list or the entries of a map.
pub(super) struct Comprehension {
    pub kind: ComprehensionKind,
    pub range: Node,
    /// Whether the range is statically known to be a list.
    pub is_over_list: bool,
    /// Binds index and item, or key and value. Otherwise binds only the item or key.
    pub two_variables: bool,
    pub filter: Option<Node>,
    pub body: Node,
}

/// How a macro combines the results of its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ComprehensionKind {
    /// Whether all are true.
    All,
    /// Whether any is true.
    Exists,
    /// Whether exactly one is true.
    ExistsOne,
    /// The items for which it is true.
    Filter,
    /// A list of the results.
    List,
    /// A map from the original keys to the results.
    Map,
    /// The results, each a map, merged into one.
    Entries,
    /// The items, sorted by the results.
    Sorted,
}

/// A variable that a policy defines by an expression (`spec.variables`).
pub(super) struct CompositeVariable {
    pub name: String,
    pub expression: Expression,
}
