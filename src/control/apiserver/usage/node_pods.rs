//! The kubelet's `/pods` endpoint, served from the store: a node's pods with the status that it last reported.

use crate::http::Handler;
use crate::read::POD_NODE_INDEX;
use crate::write::store_error;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Key, Resource};

/// The `PodList` of a node, as JSON.
///
/// # Errors
/// 404 without such a node.
pub(crate) async fn node_pods(handler: &Handler, node: &str) -> Result<Vec<u8>, Status> {
    let view = handler.api.store().read().await.map_err(|error| store_error(&error))?;
    if view.get(&Key::new(&Resource::from("nodes"), "", node)).is_none() {
        return Err(Status::not_found("", "nodes", node));
    }
    let pods = Resource::from("pods");
    let items: Vec<bytes::Bytes> =
        view.by_index(POD_NODE_INDEX, node).filter(|pod| pod.key.resource == pods).map(|pod| pod.json()).collect();
    let head = br#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":["#;
    Ok([&head[..], &items.join(&b',')[..], b"]}"].concat())
}
