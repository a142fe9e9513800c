//! Fetches a node's part of a support bundle.

use super::{NodeClients, node_address};
use raftsman_proto::v1::support_client::SupportClient;
use raftsman_proto::v1::{HostReportRequest, HostReportResponse};
use raftsman_state::View;
use tonic::{Response, Status};

impl NodeClients {
    /// `port` is the default for nodes that advertise none.
    ///
    /// # Errors
    /// The node has no address, cannot be reached, or sends more than `max_bytes`.
    pub async fn host_report(
        &self,
        view: &View,
        node: &str,
        port: u16,
        max_bytes: usize,
    ) -> Result<Response<HostReportResponse>, Status> {
        let address = node_address(view, node, port).map_err(|status| Status::unavailable(status.message))?;
        let channel = self.channel(&address).map_err(|error| Status::internal(error.to_string()))?;
        SupportClient::new(channel).max_decoding_message_size(max_bytes).host_report(HostReportRequest {}).await
    }
}
