//! Watch fan-out benchmark: many watchers, few writes.

use super::{Measurement, key, value};
use crate::client::{Client, WatchEvent};
use crate::cluster::{Cluster, own_usage};
use anyhow::Context;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::future::try_join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Watches that share one connection.
const WATCHES_PER_CONNECTION: usize = 8;

/// How long to wait for deliveries after the last write.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of digits of the write timestamp at the start of each value.
const TIMESTAMP_LEN: usize = 16;

/// Fan-out parameters: watchers on one member, one writer on another.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FanOut {
    pub(crate) watchers: usize,
    pub(crate) writes: u64,
    /// Time between writes.
    pub(crate) interval: Duration,
    /// Value size in bytes.
    pub(crate) size: usize,
}

/// Writes at a fixed interval and measures the time from the start of each write to its delivery to each watcher. Every
/// delivery counts as an operation; a missing, duplicate or out-of-order one is a failure.
///
/// # Errors
/// Connecting to a member fails, or it rejects a watch or write.
pub(crate) async fn fan_out(
    cluster: &Cluster,
    watch_member: usize,
    write_member: usize,
    load: FanOut,
) -> anyhow::Result<Measurement> {
    let connections = load.watchers.div_ceil(WATCHES_PER_CONNECTION).max(1);
    let connections = try_join_all((0..connections).map(|_| cluster.connect(watch_member))).await?;
    let writer = cluster.connect(write_member).await?;

    let epoch = Instant::now();
    let base = writer.put(&key(0, 0), value(load.size, 0)).await?;
    let mut watchers = Vec::new();
    for number in 0..load.watchers {
        let watch = connections[number % connections.len()].watch(base).await.context("failed to start a watch")?;
        watchers.push(tokio::spawn(receive(watch, load.writes, epoch)));
    }

    let before = (cluster.usage(), own_usage());
    let started = Instant::now();
    write(&writer, load, epoch).await?;

    let mut latencies = Vec::new();
    let mut failures = 0;
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    for watcher in watchers {
        let received = tokio::time::timeout_at(deadline, watcher).await;
        let received = received.unwrap_or_else(|_| Ok(Vec::new()))?;
        failures += load.writes - received.len() as u64;
        latencies.extend(received);
    }

    let mut measured = Measurement::from_latencies(latencies, failures, started.elapsed());
    measured.members_cpu_us = measured.per_operation(cluster.usage().cpu.saturating_sub(before.0.cpu));
    measured.client_cpu_us = measured.per_operation(own_usage().cpu.saturating_sub(before.1.cpu));
    Ok(measured)
}

async fn write(writer: &Arc<dyn Client>, load: FanOut, epoch: Instant) -> anyhow::Result<()> {
    let content = value(load.size.saturating_sub(TIMESTAMP_LEN), 1);
    let mut ticks = tokio::time::interval(load.interval);
    let mut writes = tokio::task::JoinSet::new();
    for n in 0..load.writes {
        ticks.tick().await;
        let writer = writer.clone();
        let content = content.clone();
        writes.spawn(async move { writer.put(&key(0, n), with_timestamp(epoch, &content)).await });
    }

    while let Some(result) = writes.join_next().await {
        result??;
    }
    Ok(())
}

fn with_timestamp(epoch: Instant, content: &Bytes) -> Bytes {
    let mut out = BytesMut::with_capacity(TIMESTAMP_LEN + content.len());
    out.extend_from_slice(format!("{:0TIMESTAMP_LEN$}", epoch.elapsed().as_micros()).as_bytes());
    out.extend_from_slice(content);
    out.freeze()
}

/// Collects delivery latencies in order, until all have arrived or one is invalid.
async fn receive(
    mut watch: futures::stream::BoxStream<'static, Result<Vec<WatchEvent>, tonic::Status>>,
    writes: u64,
    epoch: Instant,
) -> Vec<u32> {
    let mut latencies = Vec::new();
    let mut last = 0;
    while (latencies.len() as u64) < writes {
        let Some(Ok(batch)) = watch.next().await else { break };
        let now = epoch.elapsed().as_micros();
        for event in batch {
            let timestamp = event.value.get(..TIMESTAMP_LEN).and_then(|text| std::str::from_utf8(text).ok());
            let Some(start) = timestamp.and_then(|text| text.parse::<u128>().ok()).filter(|_| event.revision > last)
            else {
                return latencies;
            };
            last = event.revision;
            latencies.push(u32::try_from(now.saturating_sub(start)).unwrap_or(u32::MAX));
        }
    }

    latencies
}
