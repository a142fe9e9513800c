//! A pod in the runtime's terms: environment, command lines, limits, privileges, resolver. Pure.

mod app_armor;
mod container;
mod dns;
mod downward;
mod env;
mod env_file;
mod expand;
mod handler;
mod host_dns;
mod links;
mod pod;
pub mod resources;
mod security;
mod sysctls;

pub use app_armor::needs_app_armor;
pub use container::{Bound, BoundDevice, BoundMount, container_spec, image_reference, with_tag};
pub use dns::{Resolver, resolv_conf};
pub use downward::{Facts, field, resource_field};
pub use env::{Environment, environment};
pub use env_file::EnvFiles;
pub use expand::{MOST, expand};
pub use handler::check_handler;
pub use host_dns::{choose, servers};
pub use links::service_links;
pub use pod::{forbidden_sysctl, hostname, pod_spec};
pub use sysctls::unlisted_sysctl;

/// The pod asks for something that cannot be made from what is known (`CreateContainerConfigError`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SpecError(pub String);

#[cfg(test)]
mod env_tests;
#[cfg(test)]
mod spec_tests;
