//! One tenant at its limits while another works.

use super::Step;

pub fn steps() -> Vec<(&'static str, Step)> {
    Vec::new()
}
