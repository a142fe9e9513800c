//! A compiled expression as it is evaluated: names are resolved, macros are what they stand for.

use super::expression::Expression;
use super::library::Function;
use super::text::Text;
use super::value::Value;
use std::sync::Arc;

pub(super) enum Node {
    Constant(Value<'static>),
    /// A variable of the inputs.
    Input(Arc<str>),
    /// A variable of a macro, counted from the outermost.
    Local(usize),
    /// A variable that a policy defines by an expression.
    Defined(Arc<Defined>),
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
    /// With whether an item is there only if it has a value: `[?a]`.
    List(Vec<(Node, bool)>),
    Map(Vec<(Node, Node, bool)>),
    /// An object of a named type.
    Construct(Text<'static>, Vec<(Text<'static>, Node, bool)>),
    Call(Call),
    /// `a.or(b)`, `a.orValue(b)`: the second is evaluated only if the first has no value.
    Otherwise {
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
    Fold(Box<Fold>),
}

impl Node {
    /// This, or a part of it, is such a node. Variables of policies are not looked into.
    pub fn any(&self, is: &impl Fn(&Self) -> bool) -> bool {
        let within = |node: &Self| node.any(is);
        is(self)
            || match self {
                Self::Constant(_) | Self::Input(_) | Self::Local(_) | Self::Defined(_) => false,
                Self::Select(of, _) | Self::SelectOptional(of, _) | Self::Has(of, _) | Self::Not(of) => within(of),
                Self::And(all) | Self::Or(all) => all.iter().any(within),
                Self::If(parts) => parts.iter().any(within),
                Self::Bind(parts) => parts.iter().any(within),
                Self::List(items) => items.iter().any(|(item, _)| within(item)),
                Self::Map(entries) => entries.iter().any(|(key, value, _)| within(key) || within(value)),
                Self::Construct(_, fields) => fields.iter().any(|(_, value, _)| within(value)),
                Self::Call(call) => call.arguments.iter().any(within),
                Self::Otherwise { optional, other: second, .. } | Self::OptionalMap { optional, body: second, .. } => {
                    within(optional) || within(second)
                }
                Self::Fold(fold) => {
                    within(&fold.over) || within(&fold.body) || fold.filter.as_ref().is_some_and(within)
                }
            }
    }
}

/// A call of a function, its receiver first.
pub(super) struct Call {
    pub function: &'static Function,
    pub member: bool,
    pub arguments: Vec<Node>,
}

/// A macro over the items of a list or the entries of a map.
pub(super) struct Fold {
    pub gather: Gather,
    pub over: Node,
    /// Index and item, or key and value; otherwise item or key.
    pub pairs: bool,
    pub filter: Option<Node>,
    pub body: Node,
}

/// What a macro makes of the results of its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gather {
    /// Whether all are true.
    All,
    /// Whether one is true.
    Exists,
    /// Whether exactly one is true.
    ExistsOne,
    /// The items for which it is true.
    Filter,
    /// The results.
    List,
    /// The results under the keys of what they were made of.
    Map,
    /// The results, each a map, in one map.
    Entries,
    /// The items in the order of the results.
    Sorted,
}

/// A variable of a policy.
pub(super) struct Defined {
    pub name: String,
    pub expression: Expression,
}
