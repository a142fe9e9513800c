//! The state database (RocksDB behind [`EngineFactory`]): every change by revision, and the applied log index.
//!
//! It is written for each snapshot, which is a checkpoint of this database, and has no write-ahead log. Data and
//! applied index go into one batch, so a crash leaves an earlier consistent state, from which the Raft log is replayed.
//!
//! A full disk therefore need not stop the member. Changes wait in memory and snapshots are postponed, while the log has room.

mod checkpoint;
mod db;
mod directory;
mod encrypted;
mod engine;
mod load;
mod pending;
mod record;
mod rocks;
mod sessions;
mod snapshots;
mod writer;

pub(crate) use directory::DataDir;
pub(crate) use engine::{Batch, Engine, EngineFactory, Maintenance, ScanVisitor};
pub(crate) use load::Loaded;
pub(crate) use record::{AppliedEntry, Progress};
pub(crate) use rocks::Rocks;
pub(crate) use snapshots::{SnapshotDir, is_plain_file_name};
pub(crate) use writer::{Disk, OpenState, StartedDisk, start};

#[cfg(test)]
mod tests;
