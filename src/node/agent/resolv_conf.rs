//! Reads the host's DNS configuration.

use crate::spec::choose_resolv_conf;
use std::io::ErrorKind;

const HOST_RESOLV_CONF: &str = "/etc/resolv.conf";
/// Lists the upstream servers of systemd-resolved's stub resolver.
const SYSTEMD_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// Reads the host's current `resolv.conf`, bypassing a local stub resolver.
pub fn host_resolv_conf() -> String {
    choose_resolv_conf(read(HOST_RESOLV_CONF), || read(SYSTEMD_RESOLV_CONF))
}

/// An unreadable file counts as empty, because the cluster's own names resolve without it.
fn read(path: &str) -> String {
    match std::fs::read(path) {
        Ok(content) => String::from_utf8_lossy(&content).into_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => {
            tracing::warn!(path, %error, "failed to read the host's DNS configuration; pods get none of its servers");
            String::new()
        }
    }
}
