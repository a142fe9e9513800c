//! Reads a host's wall clock from its responses. The `Date` header is of no use: hyper caches it, and never moves it back.

use crate::api_read;
use crate::cluster::Cluster;
use anyhow::{Context, Result};
use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The port of the Service proxy's health check.
const PROXY_HEALTH_PORT: u16 = 10256;

/// The time that a host reported, between two readings of this machine's clock.
#[derive(Debug, Clone, Copy)]
pub struct ClockReading {
    sent: Timestamp,
    reported: Timestamp,
    received: Timestamp,
}

impl ClockReading {
    /// Asks a host for its time.
    ///
    /// # Errors
    /// The host does not respond, or it is a master without a quorum.
    pub fn take(cluster: &Cluster, host: &str) -> Result<Self> {
        let sent = Timestamp::now();
        let reported = if host.starts_with('m') { master_time(cluster, host)? } else { node_time(cluster, host)? };

        Ok(Self { sent, reported, received: Timestamp::now() })
    }

    /// The offsets from this machine's clock, in seconds, that agree with the reading.
    pub fn offsets(&self) -> RangeInclusive<i64> {
        let reported = self.reported.as_second();

        (reported - self.received.as_second())..=(reported - self.sent.as_second())
    }
}

/// The master that receives a request sets the creation time, even if it is not the leader.
fn master_time(cluster: &Cluster, master: &str) -> Result<Timestamp> {
    let path = "/api/v1/namespaces/default/configmaps?dryRun=All";
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "clock-"}});
    let context = Some(cluster.context(master));
    let created = api_read::send(cluster, context, Method::POST, path, Some(&body), REQUEST_TIMEOUT)?;

    parse_time(&created["metadata"]["creationTimestamp"])
}

fn node_time(cluster: &Cluster, node: &str) -> Result<Timestamp> {
    let url = format!("http://{}:{PROXY_HEALTH_PORT}/livez", cluster.address(node)?);
    let health: Value = serde_json::from_str(&api_read::http_get(&url, REQUEST_TIMEOUT)?)?;

    parse_time(&health["currentTime"])
}

fn parse_time(field: &Value) -> Result<Timestamp> {
    Ok(field.as_str().context("the response has no timestamp")?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_allow_for_latency_and_truncated_seconds() -> Result<()> {
        let sent = "2026-01-01T12:00:00.9Z".parse()?;
        let received = "2026-01-01T12:00:02.1Z".parse()?;

        let unmoved = ClockReading { sent, reported: "2026-01-01T12:00:00Z".parse()?, received };
        assert_eq!(unmoved.offsets(), -2..=0);

        let behind = ClockReading { sent, reported: "2026-01-01T11:00:02Z".parse()?, received };
        assert_eq!(behind.offsets(), -3600..=-3598);
        Ok(())
    }
}
