//! Nodes behind NAT, which accept connections only from hosts behind the same NAT.

use k8s_openapi::api::core::v1::Node;

/// On a Node that masters cannot dial, written by the master that holds its stream: the stream's source address.
pub const NAT_ANNOTATION: &str = "raftsman.io/behind-nat";

/// The public address of the node's NAT; `None` if the node is not behind one.
pub fn nat_address(node: &Node) -> Option<&str> {
    node.metadata.annotations.as_ref()?.get(NAT_ANNOTATION).map(String::as_str)
}

/// Whether one node can dial another, given the [`nat_address`] of each.
pub fn can_dial(from: Option<&str>, to: Option<&str>) -> bool {
    to.is_none() || to == from
}
