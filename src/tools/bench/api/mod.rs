//! Load on the Kubernetes API: masters in their production configuration, and real clients over HTTPS.

mod client;
mod kubernetes;
mod load;
mod masters;
mod pod;
mod population;
mod retrying;
mod servers;
mod watchers;

pub(crate) use client::ApiClient;
pub(crate) use load::{Verb, Workers};
pub(crate) use population::{Population, node, pod};
pub(crate) use retrying::RetryingClient;
pub(crate) use servers::{ApiSystem, Servers};
pub(crate) use watchers::watchers;
