//! Label and field selectors. They are parsed once and matched through lookup functions, so objects need not be
//! decoded.

mod fields;
mod labels;
mod parse;

pub use fields::{FieldSelector, FieldSelectorError, selected_name};
pub use labels::{Operator, Requirement, Selector};
pub use parse::SelectorError;
