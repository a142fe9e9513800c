//! The tutorial on several networks, and a cloud provider.

use super::Step;

pub fn steps() -> Vec<(&'static str, Step)> {
    Vec::new()
}
