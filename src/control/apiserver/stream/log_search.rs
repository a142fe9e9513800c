//! The client for searching a node's retained logs.

use super::{NodeChannel, NodeClients, node_address};
use raftsman_proto::v1::log_search_client::LogSearchClient;
use raftsman_state::View;
use tonic::Status;

/// The flow control window, which limits the lines buffered from each node while the client does not read.
const WINDOW_BYTES: u32 = 256 << 10;

impl NodeClients {
    /// The client has a connection of its own, because the window is a setting of the connection.
    /// `port` is the default for nodes that advertise none.
    ///
    /// # Errors
    /// The node has no address, or the certificates are unusable.
    pub fn log_search(&self, view: &View, node: &str, port: u16) -> Result<LogSearchClient<NodeChannel>, Status> {
        let address = node_address(view, node, port).map_err(|status| Status::unavailable(status.message))?;
        let pooled = self.channel(&address).map_err(|error| Status::internal(error.to_string()))?;
        Ok(LogSearchClient::new(pooled.separate(WINDOW_BYTES)))
    }
}
