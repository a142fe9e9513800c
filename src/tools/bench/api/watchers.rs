//! Watch benchmark: many watchers of all pods, and one writer.

use super::client::ApiClient;
use super::load::PODS;
use super::pod::PodTemplate;
use super::servers::Servers;
use crate::cluster::own_usage;
use crate::load::Measurement;
use anyhow::Context;
use bytes::{Buf as _, Bytes, BytesMut};
use futures::future::try_join_all;
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use raftsman_util::task;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for deliveries after the last write.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The pod that is written, and the annotation that holds the time of the write.
const POD: &str = "watched";
const TIMESTAMP_ANNOTATION: &str = "bench.example/at";

/// Writes one pod at a fixed interval, first without watchers and then with `count` of them, and measures the time from
/// the start of each write to its delivery to each watcher. Every delivery counts as an operation, and a missing one as
/// a failure. The servers' CPU time is the extra cost of the watched writes.
///
/// # Errors
/// A watch or write is rejected.
pub(crate) async fn watchers(
    servers: &Servers,
    count: usize,
    writes: u64,
    interval: Duration,
    size: usize,
) -> anyhow::Result<Measurement> {
    let writer = servers.connect(0).await?;
    writer.call(Method::POST, PODS, "application/json", PodTemplate::new(size).render(POD)).await?;

    let epoch = Instant::now();
    let before = servers.usage().cpu;
    write(&writer, writes, interval, epoch).await?;
    let unwatched = servers.usage().cpu.saturating_sub(before);

    let clients = try_join_all((0..count).map(|number| servers.connect(number))).await?;
    let revision = revision(&writer).await?;
    let mut running = Vec::new();
    for client in clients {
        let watch = client.get_stream(&format!("{PODS}?watch=true&resourceVersion={revision}")).await?;
        // Move the client into the task to keep its connection open.
        running.push(task::spawn(receive(client, watch, writes, epoch)));
    }

    let before = servers.usage().cpu;
    let client_before = own_usage().cpu;
    let started = Instant::now();
    write(&writer, writes, interval, epoch).await?;

    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    let mut latencies = Vec::new();
    let mut failures = 0;
    for watcher in running {
        let received = tokio::time::timeout_at(deadline, watcher).await.unwrap_or_else(|_| Ok(Vec::new()))?;
        failures += writes - received.len() as u64;
        latencies.extend(received);
    }

    let mut measured = Measurement::from_latencies(latencies, failures, started.elapsed());
    let watched = servers.usage().cpu.saturating_sub(before);
    measured.members_cpu_us = measured.per_operation(watched.saturating_sub(unwatched));
    measured.client_cpu_us = measured.per_operation(own_usage().cpu.saturating_sub(client_before));
    Ok(measured)
}

async fn revision(client: &ApiClient) -> anyhow::Result<String> {
    let pod: serde_json::Value = serde_json::from_slice(&client.get(&format!("{PODS}/{POD}")).await?)?;
    Ok(pod["metadata"]["resourceVersion"].as_str().context("a pod without resourceVersion")?.to_owned())
}

async fn write(client: &ApiClient, writes: u64, interval: Duration, epoch: Instant) -> anyhow::Result<()> {
    let mut ticks = tokio::time::interval(interval);
    let path = format!("{PODS}/{POD}");
    for _ in 0..writes {
        ticks.tick().await;
        let timestamp = epoch.elapsed().as_micros();
        let patch =
            Bytes::from(format!(r#"{{"metadata":{{"annotations":{{"{TIMESTAMP_ANNOTATION}":"{timestamp}"}}}}}}"#));
        client.call(Method::PATCH, &path, "application/merge-patch+json", patch).await?;
    }
    Ok(())
}

/// Collects event latencies in order, until all events have arrived or the watch ends.
async fn receive(_client: ApiClient, mut watch: Incoming, writes: u64, epoch: Instant) -> Vec<u32> {
    let mut latencies = Vec::new();
    let mut rest = BytesMut::new();
    while (latencies.len() as u64) < writes {
        let Some(Ok(frame)) = watch.frame().await else { break };
        let Ok(data) = frame.into_data() else { continue };
        let now = epoch.elapsed().as_micros();

        rest.extend_from_slice(&data);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            if let Some(start) = write_timestamp(&rest[..end]) {
                latencies.push(u32::try_from(now.saturating_sub(start)).unwrap_or(u32::MAX));
            }
            rest.advance(end + 1);
        }
    }

    latencies
}

/// The start time of the write that caused the event; `None` for another pod's event.
fn write_timestamp(event: &[u8]) -> Option<u128> {
    let text = std::str::from_utf8(event).ok()?;
    let (_, after) = text.split_once(&format!("\"{TIMESTAMP_ANNOTATION}\":\""))?;
    after.split_once('"')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::write_timestamp;

    #[test]
    fn extracts_write_timestamp_from_event() {
        let event = br#"{"type":"MODIFIED","object":{"metadata":{"annotations":{"bench.example/at":"4711","x":"y"}}}}"#;
        assert_eq!(write_timestamp(event), Some(4711));
        assert_eq!(write_timestamp(br#"{"type":"ADDED","object":{}}"#), None);
    }
}
