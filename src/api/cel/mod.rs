//! The Common Expression Language as Kubernetes speaks it: validation rules of custom kinds, admission policies, match
//! conditions of webhooks.
//!
//! An [`Environment`] says which variables an expression may use and of which types they are; it compiles a text to an
//! [`Expression`], once. [`Inputs`] are the values of one request, read where an expression looks and nowhere else. A
//! [`Budget`] ends what costs too much.
//!
//! The parser is the `cel` crate's, whose grammar and complaints are upstream's. What it reads is checked and evaluated here,
//! since no evaluation may run without an end to its cost.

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
mod mutation;
mod node;
mod number;
mod operators;
mod parse;
mod pattern;
mod quote;
mod schema;
mod shapes;
mod text;
mod time;
mod types;
mod value;

pub use authorizer::{Authorizer, Check, Decision};
pub use budget::{Budget, Fault};
pub use environment::Environment;
pub use escape::{escape, unescape};
pub use expression::Expression;
pub use inputs::Inputs;
pub use mutation::{apply_configuration, apply_operations};
pub use pattern::Pattern;
pub use schema::{Items, Kind, Schema};
pub use types::Type;

#[cfg(test)]
mod evaluation_tests;
#[cfg(test)]
mod guard_tests;
#[cfg(test)]
mod schema_tests;
