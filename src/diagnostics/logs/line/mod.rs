//! Reads the level and the fields of a line. Neither is stored, so lines of earlier releases have them too.

mod fields;
mod level;
mod logfmt;

pub(crate) use fields::Fields;
pub use level::{Level, UnknownLevel};
