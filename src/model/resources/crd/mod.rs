//! Custom resources: turns a CustomResourceDefinition (CRD) and its schema into a [`crate::kind::Strategy`], like those
//! of built-in kinds.

mod column;
mod defaults;
mod definition;
mod embedded;
mod field_path;
mod formats;
mod kind;
mod normalize;
mod old_items;
mod pattern;
mod rule_validation;
mod rules;
mod sizes;
mod stored;
mod structural;
#[cfg(test)]
mod tests;
mod validation;
mod validator;
mod version_schema;

pub use defaults::validate_defaults;
pub use definition::{CRDS, GROUP, KIND_INDEX, is_reserved, served_kinds};
pub use field_path::split_field_path;
pub use formats::is_known_format;
pub use kind::CustomKind;
pub use normalize::{normalize_numbers, restore_nulls};
pub use rule_validation::validate_rules;
pub use stored::{CrdSource, ServedCrd};
pub use structural::{Structural, Type};
pub use validation::ValueValidation;
pub use validator::validate_value;
