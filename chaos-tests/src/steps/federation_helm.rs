//! Helm releases on three clusters under constant requests. It needs Helm.

use super::Step;

pub fn steps() -> Vec<(&'static str, Step)> {
    Vec::new()
}
