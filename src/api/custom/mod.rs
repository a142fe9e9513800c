//! Custom kinds: what a CustomResourceDefinition makes of its schema, as a [`crate::kind::Strategy`] like those of built-in kinds.

mod column;
mod definition;
mod earlier;
mod fill;
mod kind;
mod limits;
mod rules;
mod structural;
#[cfg(test)]
mod tests;

pub use definition::{DEFINES, DEFINITIONS, GROUP, kinds_of};
pub use kind::CustomKind;
pub use limits::{Limits, faults};
pub use rules::faults as rule_faults;
pub use structural::{Structural, Type};
