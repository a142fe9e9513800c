//! Tests of the object machinery against the built-in kinds.

mod bootstrap_flow_control;
mod patch_limits;
#[cfg(test)]
#[allow(clippy::panic, reason = "tests")]
mod schema;
#[cfg(test)]
mod strategic_patch;
