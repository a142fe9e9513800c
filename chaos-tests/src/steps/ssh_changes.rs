//! Changes to a running cluster over SSH, and its removal.

use super::Step;

pub fn steps() -> Vec<(&'static str, Step)> {
    Vec::new()
}
