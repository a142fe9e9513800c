//! Reads the host's DNS configuration.

use crate::spec::choose_resolv_conf;

const HOST_RESOLV_CONF: &str = "/etc/resolv.conf";
/// Lists the upstream servers of systemd-resolved's stub resolver.
const SYSTEMD_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// Reads the host's current `resolv.conf`, bypassing a local stub resolver.
pub fn host_resolv_conf() -> String {
    let read = |path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    choose_resolv_conf(read(HOST_RESOLV_CONF), || read(SYSTEMD_RESOLV_CONF))
}
