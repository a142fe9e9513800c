//! Scrapes usage statistics and metrics from node agents.

use crate::stream::{NodeAddress, NodeClients};
use futures::future::join_all;
use raftsman_proto::v1::{StatsRequest, StatsResponse};
use std::collections::HashMap;
use std::io;
use std::time::Duration;
use tokio::time::timeout;

/// Nodes that take longer are omitted. A node that was not scraped recently first measures for one second.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
enum ScrapeError {
    /// No client for the node could be set up.
    #[error(transparent)]
    Client(#[from] io::Error),
    #[error("{}", .0.message())]
    Call(#[source] Box<tonic::Status>),
    #[error("timed out")]
    TimedOut,
}

/// Scrapes the nodes concurrently and returns their statistics by node name. `past_of` is the UID whose last hour is
/// also wanted.
pub(super) async fn scrape_stats<'a>(
    nodes: &NodeClients,
    addresses: Vec<(&'a str, NodeAddress)>,
    past_of: Option<&str>,
) -> HashMap<&'a str, StatsResponse> {
    let requests = addresses.into_iter().map(|(name, address)| async move {
        match scrape_node(nodes, &address, past_of).await {
            Ok(response) => Some((name, response)),
            Err(error) => {
                tracing::debug!(node = name, %address, error = error.to_string(), "failed to scrape node usage");
                None
            }
        }
    });

    join_all(requests).await.into_iter().flatten().collect()
}

async fn scrape_node(
    nodes: &NodeClients,
    address: &NodeAddress,
    past_of: Option<&str>,
) -> Result<StatsResponse, ScrapeError> {
    let mut agent = nodes.agent(address)?;
    within_timeout(agent.stats(StatsRequest { past_of: past_of.map(str::to_owned) })).await
}

async fn within_timeout<T>(call: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> Result<T, ScrapeError> {
    match timeout(SCRAPE_TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(ScrapeError::Call(Box::new(status))),
        Err(_) => Err(ScrapeError::TimedOut),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unresponsive_node_times_out() {
        // The kernel accepts the connection, but nothing reads from it.
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = ("n1", NodeAddress::new("n1", silent.local_addr().unwrap()));
        let response = timeout(Duration::from_secs(5), scrape_stats(&NodeClients::plain(), vec![address], None)).await;
        assert!(response.unwrap().is_empty());
    }
}
