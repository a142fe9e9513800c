//! Reads the level and the fields of a line. Neither is stored.

mod fields;
mod level;
mod logfmt;

pub(crate) use fields::Fields;
pub use level::{Level, UnknownLevel};
