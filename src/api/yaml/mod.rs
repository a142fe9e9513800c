//! YAML as Kubernetes and kubectl read and write it: 1.1, where `yes` is true and `0400` is octal.

mod read;
mod scalar;
mod text;
mod write;

pub use read::{AliasBudget, Unreadable, read, read_leniently};
pub use scalar::{Scalar, resolve};
pub use text::{odd_space, text};
pub use write::write;
