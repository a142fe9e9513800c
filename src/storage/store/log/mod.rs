//! The store's Raft log: [`raftsman_raft::log`] with its encryption, metrics and repair instructions.

mod encryption;

use crate::encryption::Encryptor;
use crate::files::REPAIR_HINT;
use crate::metrics::Metrics;
use crate::raft::types::TypeConfig;
use crate::rt::Runner;
use std::sync::Arc;

pub(crate) use raftsman_raft::log::{LogOptions, OpenLog};

pub(crate) type LogStorage = raftsman_raft::log::LogStorage<TypeConfig>;

pub(crate) fn options(
    runner: Arc<Runner>,
    segment_bytes: u64,
    encryptor: Arc<Encryptor>,
    metrics: Arc<Metrics>,
) -> LogOptions {
    LogOptions { cipher: Some(encryptor), observer: metrics, ..LogOptions::new(runner, segment_bytes, REPAIR_HINT) }
}

#[cfg(test)]
mod tests;
