//! Pure translation of a Pod into runtime specs: environment, command line, limits, security context and DNS.

mod app_armor;
mod container;
mod dns;
mod env;
mod env_file;
mod error;
mod handler;
mod host_dns;
mod links;
mod pod;
mod security;
mod sysctls;

pub use app_armor::{app_armor_or_default, needs_app_armor};
pub use container::{BoundVolumes, container_spec, image_reference, with_default_tag};
pub use dns::{DnsSettings, omitted_dns_entries, resolv_conf};
pub use env::{Environment, environment};
pub use env_file::EnvFiles;
pub use error::{EnvFileError, SpecError};
pub use handler::check_handler;
pub use host_dns::{choose_resolv_conf, nameservers};
pub use links::service_links;
pub use pod::{forbidden_sysctl, pod_spec};
pub use sysctls::unlisted_sysctl;

#[cfg(test)]
mod tests;
