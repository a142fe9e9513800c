//! Pure functions of a Pod: its containers, source, progress and resources, and the text that its fields expand to.

mod containers;
mod downward;
mod expand;
pub mod huge_pages;
mod progress;
pub mod resources;
mod source;
#[cfg(test)]
mod tests;

pub use containers::{ContainerKind, Containers, main_containers, normalize_pod};
pub use downward::{DownwardError, DownwardInfo, field, resource_field};
pub use expand::{ExpansionTooLong, MAX_ARG_BYTES, expand};
pub use progress::{has_started, is_terminal};
pub use source::{MIRROR_ANNOTATION, SOURCE_ANNOTATION, is_static};
