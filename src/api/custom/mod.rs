//! Custom kinds: what a CustomResourceDefinition makes of its schema, as a [`crate::kind::Strategy`] like those of built-in kinds.

mod column;
mod definition;
mod earlier;
mod fill;
mod formats;
mod kind;
mod limits;
mod rule_faults;
mod rules;
mod sizes;
mod structural;
#[cfg(test)]
mod tests;

pub use definition::{DEFINES, DEFINITIONS, GROUP, kinds_of};
pub use kind::CustomKind;
pub use limits::{Limits, default_faults, faults};
pub use rule_faults::rule_faults;
pub use structural::{Structural, Type};
