//! Common Expression Language (CEL) as used by Kubernetes: CRD validation rules, admission policies and webhook match
//! conditions.
//!
//! An [`Environment`] declares variables and their types, and compiles source text into a reusable [`Expression`].
//! [`Inputs`] holds the values of one request, which are converted lazily. A [`Budget`] aborts evaluations that cost
//! too much.
//!
//! The parser is the `cel` crate's, whose grammar and error messages match upstream. Type checking and evaluation are
//! implemented here, because every evaluation must have a cost limit.

mod alphabet;
mod associative;
mod authorizer;
mod budget;
mod compile;
mod constructed;
mod device;
mod environment;
mod escape;
mod estimate;
mod evaluate;
mod expression;
mod inputs;
mod issue;
mod json;
mod library;
mod node;
mod number;
mod operators;
mod parse;
mod pattern;
mod repetitions;
mod schema;
mod shapes;
mod text;
mod time;
mod types;
mod value;

pub use authorizer::{Authorizer, Check, Decision};
pub use budget::{Budget, EvalError};
pub use environment::Environment;
pub use escape::{escape, unescape};
pub use expression::Expression;
pub use inputs::Inputs;
pub use library::{is_date_time, is_uri};
pub use pattern::{Matcher, Pattern, PatternError};
pub use schema::{Kind, ListType, Schema};
pub use types::Type;
