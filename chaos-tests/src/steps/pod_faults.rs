//! The effect and the end of each fault that `raftsman chaos` injects into a pod.

use super::Step;

pub fn steps() -> Vec<(&'static str, Step)> {
    Vec::new()
}
