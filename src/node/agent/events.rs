//! Records the node's Warning Events.

use crate::stream::Outbox;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_node_monitoring::NodeWarnings;
use raftsman_proto::v1::EventReport;
use std::sync::Arc;

/// Queues Events for the masters. It never blocks, and an Event may be lost.
#[derive(Clone)]
pub struct EventRecorder {
    node: String,
    outbox: Arc<Outbox>,
}

impl EventRecorder {
    pub fn new(node: String, outbox: Arc<Outbox>) -> Self {
        Self { node, outbox }
    }

    /// Emits a Warning Event about this node.
    pub fn node_warning(&self, reason: &str, message: String) {
        let metadata =
            ObjectMeta { name: Some(self.node.clone()), uid: Some(self.node.clone()), ..ObjectMeta::default() };

        self.warning("Node", &metadata, reason, message);
    }

    /// Emits a Warning Event about an object of the core API group.
    pub fn warning(&self, kind: &str, metadata: &ObjectMeta, reason: &str, message: String) {
        let regarding = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some(kind.to_owned()),
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            uid: metadata.uid.clone(),
            ..ObjectReference::default()
        };

        self.outbox.event(EventReport {
            regarding: serde_json::to_vec(&regarding).unwrap_or_default().into(),
            r#type: "Warning".to_owned(),
            reason: reason.to_owned(),
            message,
        });
    }
}

impl NodeWarnings for EventRecorder {
    fn warn(&self, reason: &str, message: String) {
        self.node_warning(reason, message);
    }
}
