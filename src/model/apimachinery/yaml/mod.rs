//! YAML 1.1 as Kubernetes and kubectl read and write it: `yes` is true and `0400` is octal.

mod encoding;
mod read;
mod scalar;
mod write;

pub use encoding::{EncodingError, decode_text, find_no_break_space};
pub use read::{AliasBudget, ParseError, read, read_leniently};
pub use scalar::{Scalar, resolve};
pub use write::write;
