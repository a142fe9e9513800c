//! Keeps a remote registry from directing the node to its own services or to a cloud's metadata service.
//!
//! A pod's author chooses the registry, which would receive any token that such a service returns.

use super::endpoint::Endpoint;
use super::error::{ProtocolError, RegistryError};
use crate::images::reference::is_plain_http;
use reqwest::Url;
use std::net::IpAddr;

/// Checks the target of a redirect, or a token realm. Over HTTPS, the certificate identifies the target.
pub(super) async fn check(endpoint: &Endpoint, target: &Url) -> Result<(), RegistryError> {
    // A plain HTTP registry is on this host or was listed by the operator.
    if target.scheme() == "https" || endpoint.is_plain_http() || is_plain_http(&endpoint.host, &[]) {
        return Ok(());
    }

    let host = target.host_str().unwrap_or_default().trim_matches(['[', ']']);
    // Behind a proxy, the node may be unable to resolve any name.
    let Ok(mut addresses) = tokio::net::lookup_host((host, 0)).await else { return Ok(()) };

    if addresses.any(|address| is_host_scoped(address.ip())) {
        let referral = ProtocolError::HostScopedReferral { target: host.to_owned() };
        return Err(RegistryError::protocol(&endpoint.host, referral));
    }

    Ok(())
}

pub(super) fn is_host_scoped(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        ip if ip.is_loopback() || ip.is_unspecified() => true,
        IpAddr::V4(ip) => ip.is_link_local(),
        // The second range is that of AWS's metadata service.
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.segments().starts_with(&[0xfd00, 0xec2]),
    }
}

#[cfg(test)]
mod tests {
    use super::super::endpoint::endpoints;
    use super::*;
    use crate::interface::Registries;

    #[tokio::test]
    async fn only_a_local_registry_may_refer_to_this_host() {
        for (registry, target, is_allowed) in [
            ("registry.example", "http://127.0.0.1/token", false),
            ("registry.example", "http://[::ffff:127.0.0.1]/token", false),
            ("registry.example", "http://192.0.2.1/blob", true),
            ("localhost:5000", "http://127.0.0.1/token", true),
        ] {
            let endpoint = endpoints(&Registries::default(), registry, "app").remove(0);

            assert_eq!(check(&endpoint, &target.parse().unwrap()).await.is_ok(), is_allowed, "{registry} {target}");
        }
    }
}
