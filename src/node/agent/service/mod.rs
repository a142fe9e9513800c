//! The node's gRPC services: logs, exec, attach, port-forward and stats for masters only; image management also for
//! administrators; layer sharing and the witness service for other nodes.

mod agent;
mod image_store;
mod layers;
mod port_forward;
mod server;
mod stats;
mod streams;
mod tls;
mod usage_history;

pub use agent::AgentService;
pub use image_store::ImageStoreService;
pub use layers::LayersService;
pub use server::{Services, serve};
pub use usage_history::UsageHistory;
