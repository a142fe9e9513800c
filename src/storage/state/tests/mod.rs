//! Unit tests of the state machine.

mod apply;
mod memory_usage;
