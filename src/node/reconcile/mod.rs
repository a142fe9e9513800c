//! The agent's loop: a worker for each pod, services and peers for the network, woken by what they are told.

mod adopt;
mod carrying;
mod devices;
mod directories;
mod drivers;
mod ending;
mod env_files;
mod execute;
mod health;
mod hooks;
mod host_ports;
mod images;
mod isolation;
mod limits;
mod main_loop;
mod mirrors;
mod mounting;
mod network;
mod outside;
mod probes;
mod report;
mod services;
mod shared;
mod tokens;
mod words;
mod worker;

pub use carrying::Carrying;
pub use directories::tend_directories;
#[cfg(test)]
pub use host_ports::host_ports;
pub use host_ports::kept as kept_host_ports;
pub use isolation::Handed;
pub use main_loop::MainLoop;
pub use network::{pod_cidr, pod_cidrs};
pub use shared::Shared;

#[cfg(test)]
mod services_tests;
