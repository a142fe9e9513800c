//! Small writes through the virtual IP, both on new connections and on one keep-alive connection.

use super::{Context, NAMESPACE, Workload};
use crate::lab::{ApiResult, request};
use crate::record::{FaultSpan, Stream};
use anyhow::{Result, ensure};
use async_trait::async_trait;
use http::Method;
use kube::Client;
use serde_json::json;
use std::time::Duration;

const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// The ID of the keep-alive client.
const KEEP_ALIVE_CLIENT: u64 = 0;
/// A leadership transfer drops new connection attempts while the leader drains its clients, for up to 3 s. The connect
/// timeout is only 2 s, and must stay short, or a slow failover would not fail any request.
const MAX_ATTEMPTS_DURING_TRANSFER: usize = 3;

pub(super) struct Vip;

async fn write(c: &Context, client: &Client) -> ApiResult {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps/vip");
    let body = json!({"data": {"n": c.now().as_millis().to_string()}});
    let (at, mut attempts) = (c.now(), 0);
    loop {
        let response = request(client, Method::PATCH, &path, Some(&body)).await;
        attempts += 1;
        if !should_retry(&response, attempts, at, &c.record.lock().faults) {
            return response;
        }
        c.note("a write could not connect to the virtual IP during a leadership transfer, and was retried".to_owned());
    }
}

/// Whether to retry a write that started at `at`: only if it could not connect during a leadership transfer.
fn should_retry(response: &ApiResult, attempts: usize, at: Duration, faults: &[FaultSpan]) -> bool {
    let is_active_transfer = |span: &FaultSpan| {
        span.kind == "transfer" && span.started <= at && span.healed.is_none_or(|healed| at < healed)
    };
    *response == ApiResult::Unreachable
        && attempts < MAX_ATTEMPTS_DURING_TRANSFER
        && faults.iter().any(is_active_transfer)
}

fn failure(response: &ApiResult) -> Option<String> {
    (!matches!(response, ApiResult::Response(200, _))).then(|| response.describe())
}

/// Checks that a write on a new connection succeeds.
pub(crate) async fn probe(c: &Context) -> Result<()> {
    let error = failure(&write(c, &c.api.vip_client()?).await);
    ensure!(error.is_none(), "{}", error.unwrap_or_default());
    Ok(())
}

/// Requests run concurrently, so that a hanging one does not hide the recovery.
async fn write_on_new_connections(c: &Context) -> Result<()> {
    let mut tasks = tokio::task::JoinSet::new();
    while !c.is_stopped() {
        let (context, client) = (c.clone(), c.api.vip_client()?);
        tasks.spawn(async move {
            let at = context.now();
            let error = failure(&write(&context, &client).await);
            context.record_request(Stream::Vip, "", at, error);
        });
        c.pause(REQUEST_INTERVAL).await;
        while tasks.try_join_next().is_some() {}
    }
    while tasks.join_next().await.is_some() {}
    Ok(())
}

/// Sequential writes that reuse the connection for as long as it lasts.
async fn write_on_keep_alive(c: &Context) -> Result<()> {
    let client = c.api.vip_client()?;
    while !c.is_stopped() {
        let at = c.now();
        let response = write(c, &client).await;
        c.record_client_request(
            response.was_sent().then_some(KEEP_ALIVE_CLIENT),
            Stream::Vip,
            "",
            at,
            failure(&response),
        );
        c.pause(REQUEST_INTERVAL).await;
    }
    Ok(())
}

#[async_trait]
impl Workload for Vip {
    fn name(&self) -> &'static str {
        "virtual IP"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.kubectl("create configmap vip").await.map(drop)
    }

    async fn run(&self, c: &Context) -> Result<()> {
        tokio::try_join!(write_on_new_connections(c), write_on_keep_alive(c)).map(drop)
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_only_an_unreachable_address_during_a_transfer() {
        let seconds = Duration::from_secs;
        let fault = |kind: &str, healed: Option<u64>| {
            [FaultSpan {
                kind: kind.to_owned(),
                started: seconds(10),
                healed: healed.map(seconds),
                ..FaultSpan::default()
            }]
        };
        let (timeout, transfer) = (ApiResult::Unreachable, fault("transfer", Some(13)));
        assert!(should_retry(&timeout, 2, seconds(11), &transfer));
        assert!(should_retry(&timeout, 1, seconds(11), &fault("transfer", None)));
        assert!(!should_retry(&timeout, 3, seconds(11), &transfer), "no attempts left");
        assert!(!should_retry(&timeout, 1, seconds(9), &transfer), "before the transfer");
        assert!(!should_retry(&timeout, 1, seconds(14), &transfer), "after the transfer");
        assert!(!should_retry(&timeout, 1, seconds(11), &fault("kill", None)));
        for other in [ApiResult::NotSent("refused".to_owned()), ApiResult::Unknown("reset".to_owned())] {
            assert!(!should_retry(&other, 1, seconds(11), &transfer), "{other:?}");
        }
    }
}
