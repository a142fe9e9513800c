//! Which labels a node may set on itself. Administrators rely on the other labels to place sensitive pods.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubelet/pkg/apis/well_known_labels.go`.

/// Labels in Kubernetes' own domains that describe the machine.
const MACHINE_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
];

/// Whether only administrators may set this label, even on a master's Node.
pub fn is_restricted(key: &str) -> bool {
    is_in_domain(key, "node-restriction.kubernetes.io")
}

/// Whether any node may add, change or remove this label of its own Node.
pub fn node_may_change(key: &str) -> bool {
    let is_reserved = is_in_domain(key, "kubernetes.io") || is_in_domain(key, "k8s.io");

    !is_reserved
        || MACHINE_LABELS.contains(&key)
        || is_in_domain(key, "kubelet.kubernetes.io")
        || is_in_domain(key, "node.kubernetes.io")
}

/// Whether any node may create its Node with this label. Unlike upstream, that includes every role except the control
/// plane's, which keeps host configurations working.
pub fn node_may_register(key: &str) -> bool {
    let role = key.strip_prefix("node-role.kubernetes.io/");
    let is_plain_role = role.is_some_and(|role| !matches!(role, "control-plane" | "master"));

    is_plain_role || node_may_change(key)
}

/// Whether the key's prefix is `domain` or a subdomain of it.
fn is_in_domain(key: &str, domain: &str) -> bool {
    let Some((prefix, _)) = key.split_once('/') else { return false };

    prefix.strip_suffix(domain).is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'))
}
