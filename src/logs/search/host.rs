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
}

#[derive(Clone)]
pub struct Host {
    pub name: Arc<str>,
    /// Only masters are trusted to hold Events and the streams of other hosts.
    pub is_master: bool,
    pub client: Arc<dyn LogHost>,
}

pub trait HostDirectory: Send + Sync + 'static {
    /// Each current master and node, once.
    fn hosts(&self) -> Vec<Host>;
}
