//! Pure translation of a Pod into runtime specs: environment, command line, limits, security context and DNS.

mod app_armor;
mod container;
mod dns;
mod downward;
mod env;
mod env_file;
mod expand;
mod handler;
mod host_dns;
pub mod huge_pages;
mod links;
mod pod;
pub mod resources;
mod security;
mod sysctls;

pub use app_armor::needs_app_armor;
pub use container::{BoundDevice, BoundMount, BoundVolumes, container_spec, image_reference, with_default_tag};
pub use dns::{DnsSettings, resolv_conf};
pub use downward::{DownwardInfo, field, resource_field};
pub use env::{Environment, environment};
pub use env_file::EnvFiles;
pub use expand::{MAX_ARG_BYTES, expand};
pub use handler::check_handler;
pub use host_dns::{choose_resolv_conf, nameservers};
pub use links::service_links;
pub use pod::{forbidden_sysctl, hostname, pod_spec};
pub use sysctls::unlisted_sysctl;

/// The pod's configuration cannot be resolved (`CreateContainerConfigError`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SpecError(pub String);

#[cfg(test)]
mod tests;
