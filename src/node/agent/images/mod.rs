//! Node image management: registry configuration, pull secrets, peer-to-peer distribution and garbage collection.

mod gc;
mod peers;
mod registries;
mod rendezvous;
mod secrets;
mod tenant;

pub use gc::ImageGc;
pub use peers::NodePeers;
pub use registries::{gc_policy, registries};
pub use rendezvous::Rendezvous;
pub use secrets::{PullSecrets, pull_secrets};
pub use tenant::PodImages;
