//! Small writes through the virtual IP, both on new connections and on one keep-alive connection.

use super::{Context, NAMESPACE, Workload};
use crate::lab::{ApiResult, request};
use crate::record::Stream;
use anyhow::{Result, ensure};
use async_trait::async_trait;
use http::Method;
use kube::Client;
use serde_json::json;
use std::time::Duration;

const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// The ID of the keep-alive client.
const KEEP_ALIVE_CLIENT: u64 = 0;

pub(super) struct Vip;

async fn write(c: &Context, client: &Client) -> ApiResult {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps/vip");
    let body = json!({"data": {"n": c.now().as_millis().to_string()}});
    request(client, Method::PATCH, &path, Some(&body)).await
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
