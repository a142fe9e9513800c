//! Static pods: the node's own, from files in a directory (`staticPodPath`) and from a URL (`staticPodURL`), as
//! KubeletConfiguration has them. They run whether masters answer or not; to the API each is shown by a mirror pod.

mod manifest;
mod sources;

pub use manifest::{MIRROR, is_static};
pub use sources::Sources;

#[cfg(test)]
mod statics_tests;
