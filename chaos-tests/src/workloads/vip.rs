//! Small writes through the virtual IP, both on new connections and on one keep-alive connection.

use super::{Context, NAMESPACE, Workload};
use crate::lab::{ApiResult, request};
use crate::record::{RequestError, Stream};
use anyhow::{Result, ensure};
use async_trait::async_trait;
use http::Method;
use kube::Client;
use serde_json::json;
use std::time::Duration;

const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// The ID of the keep-alive client.
const KEEP_ALIVE_CLIENT: u64 = 0;
/// New connections write to this many ConfigMaps in turn, which covers a request's timeout. Concurrent writes to one
/// object commit one after another, so a slow master would fall ever further behind them.
const ROTATING_OBJECTS: u64 = 40;
/// The ConfigMaps of the keep-alive client and of [`probe`].
const KEEP_ALIVE_OBJECT: u64 = ROTATING_OBJECTS;
const PROBE_OBJECT: u64 = ROTATING_OBJECTS + 1;

pub(super) struct Vip;

/// Not a `List`, for which kubectl would make a master build the whole OpenAPI v2 document.
fn manifest() -> String {
    let object = |number: u64| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: vip-{number}}}\n");
    (0..=PROBE_OBJECT).map(object).collect::<Vec<_>>().join("---\n")
}

async fn write(c: &Context, client: &Client, object: u64) -> ApiResult {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps/vip-{object}");
    let body = json!({"data": {"n": c.now().as_millis().to_string()}});
    request(client, Method::PATCH, &path, Some(&body)).await
}

fn failure(response: &ApiResult) -> Option<String> {
    (!matches!(response, ApiResult::Response(200, _))).then(|| response.describe())
}

/// Checks that a write on a new connection succeeds.
pub(crate) async fn probe(c: &Context) -> Result<()> {
    let error = failure(&write(c, &c.api.vip_client()?, PROBE_OBJECT).await);
    ensure!(error.is_none(), "{}", error.unwrap_or_default());
    Ok(())
}

/// Requests run concurrently, so that a hanging one does not hide the recovery.
async fn write_on_new_connections(c: &Context) -> Result<()> {
    let mut tasks = tokio::task::JoinSet::new();
    for object in (0..ROTATING_OBJECTS).cycle() {
        if c.is_stopped() {
            break;
        }

        let context = c.clone();
        let client = c.api.vip_client()?;
        tasks.spawn(async move {
            let at = context.now();
            let error = failure(&write(&context, &client, object).await).map(RequestError::from_message);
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
        let response = write(c, &client, KEEP_ALIVE_OBJECT).await;
        c.record_client_request(
            response.was_sent().then_some(KEEP_ALIVE_CLIENT),
            Stream::Vip,
            "",
            at,
            failure(&response).map(RequestError::from_message),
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
        c.apply(manifest()).await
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
    fn manifest_has_the_object_of_every_writer() -> Result<()> {
        let manifest = manifest();
        let objects = manifest.split("---").map(serde_yaml::from_str).collect::<Result<Vec<serde_json::Value>, _>>()?;
        for number in (0..ROTATING_OBJECTS).chain([KEEP_ALIVE_OBJECT, PROBE_OBJECT]) {
            let name = format!("vip-{number}");
            assert_eq!(objects.iter().filter(|object| object["metadata"]["name"] == name).count(), 1, "{name}");
        }
        Ok(())
    }
}
