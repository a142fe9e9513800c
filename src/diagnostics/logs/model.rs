//! The types that collection, search and shipping share.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::broadcast;

/// Nanoseconds since the Unix epoch.
pub type UnixNanos = i64;

/// Identifies a stream in the whole cluster. A stream has one writer, and is only appended to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StreamId {
    /// The host that collected the stream. A master sets it from the sender's certificate.
    pub host: Arc<str>,
    /// Unique on that host, and never reused.
    pub key: Arc<str>,
}

/// A namespace's name alone does not identify it: it may have been deleted and created again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceRef {
    pub name: String,
    /// `None` if the host could not learn it. Only cluster-wide readers then see the stream.
    pub uid: Option<String>,
}

/// A pod's top-level controller, such as a Deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadRef {
    pub kind: String,
    pub name: String,
}

/// One instance of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerSource {
    pub namespace: NamespaceRef,
    pub pod: String,
    pub pod_uid: String,
    pub container: String,
    /// Whether `kubectl logs` would choose this container of the pod.
    pub is_default: bool,
    pub restart_count: u32,
    pub image: String,
    pub labels: BTreeMap<String, String>,
    pub workload: Option<WorkloadRef>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    Container(Box<ContainerSource>),
    /// The Events of one namespace, one JSON object per line.
    Events(NamespaceRef),
    /// The log of the raftsman process on [`StreamId::host`].
    Host,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamInfo {
    pub id: StreamId,
    pub source: Source,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Channel {
    Stdout,
    Stderr,
}

/// A line, or a part of at most 16 KiB of one. Its stream and `offset` identify it on every host and in every sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// The record's number in its stream. A gap means that records were dropped.
    pub offset: u64,
    pub time: UnixNanos,
    pub channel: Channel,
    /// The line continues in the next record of the same channel.
    pub partial: bool,
    /// Without the newline. Not necessarily UTF-8.
    pub text: &'a [u8],
}

/// Describes a run of consecutive records that is compressed and read as a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockInfo {
    pub first_offset: u64,
    /// One past the last record.
    pub end_offset: u64,
    pub min_time: UnixNanos,
    pub max_time: UnixNanos,
}

/// A stream as one host holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredStream {
    pub info: Arc<StreamInfo>,
    /// Collected on this host, not copied from another.
    pub is_origin: bool,
    /// No record will follow.
    pub is_closed: bool,
    /// The bounds of all blocks. A copy may have gaps.
    pub extent: BlockInfo,
}

/// Read access to a host's logs. Only `read_block` does I/O, which is blocking.
pub trait LogReader: Send + Sync + 'static {
    fn streams(&self) -> Vec<StoredStream>;

    fn stream(&self, id: &StreamId) -> Option<StoredStream>;

    /// The blocks that end after `from_offset`, in the order of their offsets.
    fn blocks(&self, id: &StreamId, from_offset: u64) -> Vec<BlockInfo>;

    /// Visits the records of the block that holds `offset`, from that or an earlier one. Returns `false` if retention
    /// removed the block.
    fn read_block(
        &self,
        id: &StreamId,
        offset: u64,
        visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>,
    ) -> io::Result<bool>;

    /// Names each stream that grew, was closed or was removed. A receiver that lags calls `streams` again.
    fn subscribe(&self) -> broadcast::Receiver<StreamId>;
}
