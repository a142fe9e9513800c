//! The node streams that this master holds, by node name.

use crate::stream::OutboundSender;
use parking_lot::Mutex;
use raftsman_proto::v1::master_message::Message;
use raftsman_proto::v1::{MasterMessage, TunnelRequest};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::Status;

/// At the shortest heartbeat interval, a node leaves a silent master within this time.
pub(super) const STREAM_TIMEOUT: Duration = Duration::from_millis(3500);

#[derive(Default)]
pub struct StreamRegistry {
    /// The newest stream of each node.
    streams: Mutex<HashMap<String, OutboundSender>>,
    registered: Notify,
}

/// Unregisters a stream on drop.
pub struct Registration {
    registry: Arc<StreamRegistry>,
    node: String,
    stream: OutboundSender,
}

impl StreamRegistry {
    pub fn register(self: &Arc<Self>, node: &str, stream: OutboundSender) -> Registration {
        self.streams.lock().insert(node.to_owned(), stream.clone());
        self.registered.notify_waiters();
        Registration { registry: self.clone(), node: node.to_owned(), stream }
    }

    fn get(&self, node: &str) -> Option<OutboundSender> {
        self.streams.lock().get(node).cloned()
    }

    async fn wait_for(&self, node: &str) -> OutboundSender {
        loop {
            let registered = self.registered.notified();
            if let Some(stream) = self.get(node) {
                return stream;
            }
            registered.await;
        }
    }

    /// Queues the request on its node's stream.
    pub(super) async fn deliver(&self, request: TunnelRequest) -> Result<(), Status> {
        let stream = match request.wait_for_stream {
            true => timeout(STREAM_TIMEOUT, self.wait_for(&request.node)).await.ok(),
            false => self.get(&request.node),
        };
        let not_connected = || Status::not_found("the node is not connected to this master");
        let stream = stream.ok_or_else(not_connected)?;
        let message = MasterMessage { message: request.dial_back.map(Message::DialBack) };
        stream.send(Ok(message)).await.map_err(|_| not_connected())
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut streams = self.registry.streams.lock();
        if streams.get(&self.node).is_some_and(|newest| newest.same_channel(&self.stream)) {
            streams.remove(&self.node);
        }
    }
}
