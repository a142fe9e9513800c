//! The node's own gRPC services: logs, exec, attach, port-forward and usage, for masters only; images, also for
//! administrators; and layers and a witness for other nodes.

mod agent;
mod forward;
mod guard;
mod layers;
mod past;
mod stats;
mod store;
mod streams;

pub use agent::AgentService;
pub use guard::{Services, serve};
pub use layers::LayersService;
pub use past::Past;
pub use store::StoreService;
