//! The hosts of a cluster, as a search sees them.

use futures::stream::BoxStream;
use raftsman_proto::v1::{ListLogStreamsRequest, LogLineBatch, LogStreamListing, ReadLogLinesRequest};
use std::sync::Arc;
use tonic::Status;

pub type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// The gRPC service `LogSearch` of one host. Dropping a response cancels its request.
pub trait LogHost: Send + Sync + 'static {
    fn list(&self, request: ListLogStreamsRequest) -> Messages<LogStreamListing>;

    fn read(&self, request: ReadLogLinesRequest) -> Messages<LogLineBatch>;

    /// Whether the cluster knows the host to be down. It is still asked, but gets little time.
    fn is_down(&self) -> bool {
        false
    }
}

#[derive(Clone)]
pub struct Host {
    pub name: Arc<str>,
    /// Only masters are trusted to hold Events and the streams of other hosts.
    pub is_master: bool,
    pub client: Arc<dyn LogHost>,
}

pub trait HostDirectory: Send + Sync + 'static {
    /// Each current master and node, once. Clients from different calls share no connection: a search whose user stops
    /// reading fills the flow-control window of its own.
    fn hosts(&self) -> Vec<Host>;
}
