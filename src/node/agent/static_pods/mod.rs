//! Static pods, defined by files in a directory (`staticPodPath`) or by a URL (`staticPodURL`), as in
//! KubeletConfiguration. They run even if no master is reachable; each is represented in the API by a mirror pod.

mod manifest;
mod sources;
#[cfg(test)]
mod tests;

pub use sources::Sources;
