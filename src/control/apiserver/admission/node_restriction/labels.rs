//! Applies the rules for a node's own labels to the user of a request.

use crate::auth::UserInfo;
use raftsman_api::node_labels::{is_restricted, node_may_change, node_may_register};

/// Whether a node may add, change or remove a label of its own Node. `is_registration` means that the write creates the
/// Node.
///
/// Unlike upstream, a host that is also a master (and so holds the CA key) may set any label except the restricted ones.
pub fn node_may_set_label(user: &UserInfo, key: &str, is_registration: bool) -> bool {
    if user.is_in_group(raftsman_pki::MASTERS_GROUP) {
        return !is_restricted(key);
    }

    if is_registration { node_may_register(key) } else { node_may_change(key) }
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
