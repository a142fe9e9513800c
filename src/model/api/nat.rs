//! Nodes behind NAT, which accept connections only from hosts on the same private network.

use k8s_openapi::api::core::v1::Node;

/// On a Node that masters cannot dial, written by the master that holds its stream: the stream's source address.
pub const NAT_ANNOTATION: &str = "raftsman.io/behind-nat";
/// On a Node, set by an administrator: names its private network. An empty value means that all nodes can dial it.
pub const PRIVATE_NETWORK_LABEL: &str = "raftsman.io/private-network";

/// The node's private network: as labelled, or else the public address of its NAT. `None` if all nodes can dial it.
pub fn private_network(node: &Node) -> Option<&str> {
    let label = node.metadata.labels.as_ref().and_then(|all| all.get(PRIVATE_NETWORK_LABEL));
    let name = label.or_else(|| node.metadata.annotations.as_ref()?.get(NAT_ANNOTATION))?;
    Some(name.as_str()).filter(|name| !name.is_empty())
}

/// Whether one node can dial another, given the [`private_network`] of each.
pub fn can_dial(from: Option<&str>, to: Option<&str>) -> bool {
    to.is_none() || to == from
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_overrides_the_detected_address() {
        let mut node = Node::default();
        assert_eq!(private_network(&node), None);
        node.metadata.annotations = Some([(NAT_ANNOTATION.to_owned(), "203.0.113.1".to_owned())].into());
        assert_eq!(private_network(&node), Some("203.0.113.1"));
        for (label, expected) in [("office", Some("office")), ("", None)] {
            node.metadata.labels = Some([(PRIVATE_NETWORK_LABEL.to_owned(), label.to_owned())].into());
            assert_eq!(private_network(&node), expected);
        }
    }
}
