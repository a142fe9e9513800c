//! Sysctl names and the node's allowlist of them.
//!
//! Mirrors Kubernetes' `pkg/kubelet/sysctl/allowlist.go`.

use crate::plan::{Rejection, SYSCTL_FORBIDDEN};
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::KubeletConfig;

/// Sysctls that cannot harm the node or its other pods; every node allows them.
const SAFE: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// Converts a name or pattern to dot notation. As in sysctl.d(5), the first separator is the name's own, and the other
/// one stands for a dot in an interface name: `net/ipv4/conf/eth0.100/forwarding` becomes
/// `net.ipv4.conf.eth0/100.forwarding`. No other component contains dots, so elsewhere both are separators.
pub(super) fn normalize(name: &str) -> String {
    let dotted = |text: &str| text.replace('/', ".");
    let components: Vec<&str> = name.split(if name.starts_with("net/") { '/' } else { '.' }).collect();
    match components[..] {
        ["net", family, group @ ("conf" | "neigh"), interface, setting] => {
            format!("net.{}.{group}.{}.{}", dotted(family), interface.replace('.', "/"), dotted(setting))
        }
        _ => dotted(name),
    }
}

/// Rejects a pod that sets an unsafe sysctl which `allowedUnsafeSysctls` does not list.
pub fn unlisted_sysctl(pod: &Pod, config: &KubeletConfig) -> Option<Rejection> {
    let patterns = config.allowed_unsafe_sysctls.as_deref().unwrap_or_default();
    let allowed = |name: &str| {
        let matches =
            |pattern: String| pattern.strip_suffix('*').map_or(pattern == name, |head| name.starts_with(head));
        SAFE.contains(&name) || patterns.iter().map(|pattern| normalize(pattern)).any(matches)
    };
    let (name, _) = super::pod::sysctls(pod.spec.as_ref()?).find(|(name, _)| !allowed(name))?;
    let message = format!(
        "forbidden sysctl: {name:?} not allowlisted; if it is namespaced, add it to the node's kubelet.allowedUnsafeSysctls"
    );
    Some(Rejection { reason: SYSCTL_FORBIDDEN.to_owned(), message })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::pod;
    use serde_json::json;

    #[test]
    fn omitted_list_allows_only_safe_sysctls() {
        let is_rejected = |name: &str| {
            let sysctls = json!([{"name": name, "value": "1"}]);
            let pod = pod(json!({"securityContext": {"sysctls": sysctls}, "containers": []}));

            unlisted_sysctl(&pod, &KubeletConfig::default()).is_some()
        };

        assert!(is_rejected("kernel.msgmax"));
        assert!(!is_rejected("kernel.shm_rmid_forced"));
    }
}
