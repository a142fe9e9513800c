//! A key-value client interface for both the raftsman store and etcd.

mod etcd;
mod raftsman;

use crate::cluster::System;
use bytes::Bytes;
use futures::stream::BoxStream;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's status.
#[derive(Clone, Default)]
pub(crate) struct Status {
    /// The latest term that the member has seen.
    pub(crate) term: u64,
    pub(crate) is_leader: bool,
    /// Whether the member knows a leader and serves requests.
    pub(crate) is_serving: bool,
    /// The store's metrics in Prometheus text format; empty for etcd, whose status has none.
    pub(crate) metrics: String,
}

/// Omits the metrics, which are very long.
impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { term, is_leader, is_serving, .. } = self;
        write!(
            f,
            "term {term}, {}, {}",
            if *is_leader { "leader" } else { "follower" },
            if *is_serving { "serving" } else { "not serving" }
        )
    }
}

impl Status {
    /// The number of snapshots taken and their mean duration in seconds; `None` for etcd.
    pub(crate) fn snapshots(&self) -> Option<(f64, f64)> {
        let metric = |suffix: &str| self.metric(&format!("raftsman_store_snapshot_duration_seconds_{suffix}"));
        metric("count").zip(metric("sum")).map(|(count, sum)| (count, sum / count.max(1.0)))
    }

    /// The value of a metric without labels, if present.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let mut lines = self.metrics.lines().filter_map(|line| line.split_once(' '));
        lines.find(|(metric_name, _)| *metric_name == name).and_then(|(_, value)| value.parse().ok())
    }
}

/// A change delivered by a watch.
#[derive(Debug, Clone)]
pub(crate) struct WatchEvent {
    /// The new value.
    pub(crate) value: Bytes,
    pub(crate) revision: u64,
}

/// A key's value and its revision.
pub(crate) type GetResult = Option<(Bytes, u64)>;

/// The operations under load. Errors are only counted and logged.
#[async_trait::async_trait]
pub(crate) trait Client: Send + Sync {
    /// Writes a value and returns the revision.
    async fn put(&self, key: &str, value: Bytes) -> Result<u64, tonic::Status>;

    /// Compare-and-swap: writes if the key is at `revision` (0: absent). Returns the new revision, or `None` on a
    /// mismatch.
    async fn put_if_revision(&self, key: &str, value: Bytes, revision: u64) -> Result<Option<u64>, tonic::Status>;

    /// Reads linearizably.
    async fn get(&self, key: &str) -> Result<GetResult, tonic::Status>;

    /// Watches all keys for changes after a revision.
    async fn watch(
        &self,
        after: u64,
    ) -> Result<BoxStream<'static, Result<Vec<WatchEvent>, tonic::Status>>, tonic::Status>;

    async fn status(&self) -> Result<Status, tonic::Status>;
}

/// Connects to a member.
pub(crate) async fn connect(system: &System, address: SocketAddr) -> anyhow::Result<Arc<dyn Client>> {
    let channel: Channel = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20)
        .connect()
        .await?;
    Ok(match system {
        System::Raftsman => Arc::new(raftsman::RaftsmanClient::new(channel)),
        System::Etcd(_) => Arc::new(etcd::EtcdClient::new(channel)),
    })
}
