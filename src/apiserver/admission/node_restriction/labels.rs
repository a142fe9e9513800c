//! Which labels a node may set on itself. Administrators rely on the other labels to place sensitive pods.

use crate::auth::UserInfo;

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

/// Whether a node may add, change or remove a label of its own Node. `is_registration` means that the write creates the
/// Node.
///
/// Two exceptions to upstream keep host configurations working: a node may register with any role except the control
/// plane's, and a host that is also a master (and so holds the CA key) may set any label except the restricted ones.
pub fn node_may_set_label(user: &UserInfo, key: &str, is_registration: bool) -> bool {
    let Some((prefix, name)) = key.split_once('/') else { return true };
    let is_within = |domain: &str| prefix.strip_suffix(domain).is_some_and(|sub| sub.is_empty() || sub.ends_with('.'));
    if is_within("node-restriction.kubernetes.io") {
        return false;
    }

    let is_reserved = is_within("kubernetes.io") || is_within("k8s.io");
    let is_plain_role = prefix == "node-role.kubernetes.io" && !matches!(name, "control-plane" | "master");
    !is_reserved
        || MACHINE_LABELS.contains(&key)
        || is_within("kubelet.kubernetes.io")
        || is_within("node.kubernetes.io")
        || is_registration && is_plain_role
        || user.is_in_group(raftsman_pki::MASTERS_GROUP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_labels_are_for_administrators() {
        let node = UserInfo::named("system:node:n1");
        let master = UserInfo::new("system:node:m1", ["system:nodes".to_owned(), "raftsman:masters".to_owned()]);

        for (key, expected) in [
            ("disk", [true, true, true]),
            ("notkubernetes.io/x", [true, true, true]),
            ("topology.kubernetes.io/zone", [true, true, true]),
            ("feature.node.kubernetes.io/avx", [true, true, true]),
            ("node-role.kubernetes.io/worker", [false, true, true]),
            ("node-role.kubernetes.io/control-plane", [false, false, true]),
            ("x.k8s.io/y", [false, false, true]),
            ("team.node-restriction.kubernetes.io/trusted", [false, false, false]),
        ] {
            let cases = [(&node, false), (&node, true), (&master, false)];
            assert_eq!(
                cases.map(|(user, is_registration)| node_may_set_label(user, key, is_registration)),
                expected,
                "{key}"
            );
        }
    }
}
