//! The Raft write-ahead log (WAL), in its own files ([`crate::files`]).
//!
//! Appends return at once, with the entries readable from the cache. One thread writes everything that has queued up as
//! one **group** (group commit): one write and one sync serve many requests, and never delay a heartbeat. Groups are
//! stored consecutively in **segments**: fixed-size, pre-written files, so that a sync has no metadata to write. The
//! next segment is prepared in advance, and purged ones are recycled. A group carries entries and the member's hard
//! state (vote, purge point, truncation), so the newest group has the complete state. Rarely changing data and the list
//! of segments are in the **manifest**.
//!
//! Every sector carries a checksum and the number of its group. See `recover` and `frame` for how the end of the log is
//! found, and how a torn write is distinguished from corruption. A failed write or sync is never retried: the member
//! stops.

mod appender;
mod cache;
mod corruption;
mod frame;
mod group;
mod hooks;
mod index;
mod manifest;
mod operation_counter;
mod pool;
mod reader;
mod recover;
mod segment;
mod segment_log;
mod storage;
mod writer;

pub use appender::Appender;
pub use hooks::{EntryCipher, LogObserver};
pub use operation_counter::OperationCounter;
pub use reader::LogReader;
pub use segment_log::{LogOptions, OpenLog, SegmentLog};
pub use storage::LogStorage;
