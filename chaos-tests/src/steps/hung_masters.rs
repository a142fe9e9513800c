//! Stores and masters that hang for longer than a fencing lease.

use super::Step;

pub fn steps() -> Vec<(&'static str, Step)> {
    Vec::new()
}
