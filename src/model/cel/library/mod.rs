//! The CEL function library. Signatures are written as in upstream's documentation.

mod authorization;
mod convert;
mod formats;
mod lists;
mod network;
mod opaque;
mod optionals;
mod printf;
mod quantities;
mod regexes;
mod semver;
mod signature;
mod strings;
mod times;
mod urls;

pub use formats::{is_date_time, is_uri};
pub(super) use opaque::Opaque;
pub(super) use printf::check as check_format;

use super::evaluate::{EvalResult, Evaluator, no_such_overload};
use super::node::CallStyle;
use super::operators;
use super::types::Type;
use super::value::Value;
use signature::Signature;
use std::collections::HashMap;
use std::sync::LazyLock;

type NativeFn = for<'a> fn(&mut Evaluator<'_, 'a>, &[Value<'a>]) -> EvalResult<'a>;
/// Signatures and their shared implementation.
type Declaration = (&'static [&'static str], NativeFn);

/// All overloads with one name.
pub(super) struct Function {
    pub name: &'static str,
    pub overloads: Vec<Overload>,
}

/// One signature of a function. The receiver of a member function is its first argument.
pub(super) struct Overload {
    pub style: CallStyle,
    pub parameters: Vec<Type<'static>>,
    pub result: Type<'static>,
    run: NativeFn,
}

impl Function {
    /// Runs the overload that matches the arguments. If none does, the first with the right arity handles them.
    pub fn run<'a>(
        &self,
        evaluator: &mut Evaluator<'_, 'a>,
        style: CallStyle,
        arguments: &[Value<'a>],
    ) -> EvalResult<'a> {
        let same_arity = |overload: &&Overload| overload.style == style && overload.parameters.len() == arguments.len();
        let types_match = |overload: &&Overload| {
            overload.parameters.iter().zip(arguments).all(|(parameter, value)| value_has_type(parameter, value))
        };

        let mut overloads = self.overloads.iter().filter(same_arity);
        match overloads.clone().find(types_match).or_else(|| overloads.next()) {
            Some(overload) => (overload.run)(evaluator, arguments),
            None => no_such_overload(),
        }
    }
}

/// Shallow type check: does not inspect the elements of containers.
fn value_has_type(expected: &Type<'_>, value: &Value<'_>) -> bool {
    match (expected, value) {
        (Type::Dyn | Type::Parameter(_), _)
        | (Type::Null, Value::Null)
        | (Type::Bool, Value::Bool(_))
        | (Type::Int, Value::Int(_))
        | (Type::Uint, Value::Uint(_))
        | (Type::Double, Value::Double(_))
        | (Type::Text, Value::Text(_))
        | (Type::Bytes, Value::Bytes(_))
        | (Type::Timestamp, Value::Timestamp(_))
        | (Type::Duration, Value::Duration(_))
        | (Type::Type, Value::Type(_))
        | (Type::List(_), Value::List(_))
        | (Type::Map(..), Value::Map(_))
        | (Type::Optional(_), Value::Optional(_)) => true,
        (Type::Named(name), Value::Opaque(opaque)) => **name == *opaque.type_name(),
        _ => false,
    }
}

pub(super) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.get(name)
}

static FUNCTIONS: LazyLock<HashMap<&'static str, Function>> = LazyLock::new(|| {
    let mut functions = HashMap::new();
    for (signatures, run) in declarations() {
        for text in *signatures {
            let Some(Signature { name, style, parameters, result }) = signature::parse(text) else { continue };
            let function = functions.entry(name).or_insert_with(|| Function { name, overloads: Vec::new() });
            function.overloads.push(Overload { style, parameters, result, run: *run });
        }
    }
    functions
});

fn declarations() -> impl Iterator<Item = &'static Declaration> {
    [
        OPERATORS,
        convert::DECLARATIONS,
        times::DECLARATIONS,
        strings::DECLARATIONS,
        printf::DECLARATIONS,
        lists::DECLARATIONS,
        optionals::DECLARATIONS,
        regexes::DECLARATIONS,
        urls::DECLARATIONS,
        quantities::DECLARATIONS,
        network::DECLARATIONS,
        formats::DECLARATIONS,
        semver::DECLARATIONS,
        authorization::DECLARATIONS,
    ]
    .into_iter()
    .flatten()
}

macro_rules! ordered {
    ($name:literal) => {
        &[
            concat!($name, "(bool, bool) bool"),
            concat!($name, "(int, int) bool"),
            concat!($name, "(uint, uint) bool"),
            concat!($name, "(double, double) bool"),
            concat!($name, "(int, uint) bool"),
            concat!($name, "(int, double) bool"),
            concat!($name, "(uint, int) bool"),
            concat!($name, "(uint, double) bool"),
            concat!($name, "(double, int) bool"),
            concat!($name, "(double, uint) bool"),
            concat!($name, "(string, string) bool"),
            concat!($name, "(bytes, bytes) bool"),
            concat!($name, "(timestamp, timestamp) bool"),
            concat!($name, "(duration, duration) bool"),
        ]
    };
}

const OPERATORS: &[Declaration] = &[
    (
        &[
            "_+_(int, int) int",
            "_+_(uint, uint) uint",
            "_+_(double, double) double",
            "_+_(string, string) string",
            "_+_(bytes, bytes) bytes",
            "_+_(list(A), list(A)) list(A)",
            "_+_(duration, duration) duration",
            "_+_(timestamp, duration) timestamp",
            "_+_(duration, timestamp) timestamp",
        ],
        operators::add,
    ),
    (
        &[
            "_-_(int, int) int",
            "_-_(uint, uint) uint",
            "_-_(double, double) double",
            "_-_(duration, duration) duration",
            "_-_(timestamp, duration) timestamp",
            "_-_(timestamp, timestamp) duration",
        ],
        operators::subtract,
    ),
    (&["_*_(int, int) int", "_*_(uint, uint) uint", "_*_(double, double) double"], operators::multiply),
    (&["_/_(int, int) int", "_/_(uint, uint) uint", "_/_(double, double) double"], operators::divide),
    (&["_%_(int, int) int", "_%_(uint, uint) uint"], operators::modulo),
    (&["-_(int) int", "-_(double) double"], operators::negate),
    (&["_==_(A, A) bool"], operators::equal),
    (&["_!=_(A, A) bool"], operators::not_equal),
    (ordered!("_<_"), operators::less),
    (ordered!("_<=_"), operators::less_or_equal),
    (ordered!("_>_"), operators::greater),
    (ordered!("_>=_"), operators::greater_or_equal),
    (&["@in(A, list(A)) bool", "@in(A, map(A, B)) bool"], operators::is_in),
    (
        &[
            "_[_](list(A), int) A",
            "_[_](map(A, B), A) B",
            "_[_](optional(list(A)), int) optional(A)",
            "_[_](optional(map(A, B)), A) optional(B)",
        ],
        operators::index,
    ),
    (
        &[
            "_[?_](list(A), int) optional(A)",
            "_[?_](map(A, B), A) optional(B)",
            "_[?_](optional(list(A)), int) optional(A)",
            "_[?_](optional(map(A, B)), A) optional(B)",
        ],
        operators::index_optional,
    ),
];

#[cfg(test)]
mod tests {
    #[test]
    fn all_signatures_parse() {
        let declared: usize = super::declarations().map(|(signatures, _)| signatures.len()).sum();
        let parsed: usize = super::FUNCTIONS.values().map(|function| function.overloads.len()).sum();
        assert_eq!(declared, parsed);
    }
}
