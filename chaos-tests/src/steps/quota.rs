//! ResourceQuota is enforced exactly under concurrent writes.

use crate::cluster::Cluster;
use crate::lab::{ApiResult, MasterClients};
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use futures::future::join_all;
use http::Method;
use serde_json::json;
use std::time::Duration;

const CLIENTS: usize = 50;
const LIMIT: usize = 7;

/// Fifty clients, spread over all masters, each create a ConfigMap. The quota admits seven.
pub fn concurrent_creates(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.k("create namespace counted")?;
    // The root CA ConfigMap of the namespace counts against the quota.
    c.wait("the namespace has its root CA ConfigMap", Duration::from_secs(30), || {
        Ok(c.kubectl(&["get", "-ncounted", "cm/kube-root-ca.crt"])?.ok().is_ok())
    })?;

    c.k(&format!("create quota few -ncounted --hard=configmaps={}", LIMIT + 1))?;
    let used = || c.k("get quota few -ncounted -ojsonpath={.status.used.configmaps}");
    c.wait("the quota is counted", Duration::from_secs(30), || Ok(used()? == "1"))?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let responses = runtime.block_on(async {
        let api = MasterClients::open(c).await?;
        let requests = (0..CLIENTS).map(|client| {
            let api = api.clone();
            async move {
                let config_map =
                    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": format!("c{client}") } });
                api.request(client % 3, Method::POST, "/api/v1/namespaces/counted/configmaps", Some(&config_map)).await
            }
        });
        anyhow::Ok(join_all(requests).await)
    })?;

    let created = responses.iter().filter(|response| matches!(response, ApiResult::Response(201, _))).count();
    let rejected = responses.iter().filter(|response| matches!(response, ApiResult::Response(403, _))).count();
    let unexpected = responses.iter().find(|response| !matches!(response, ApiResult::Response(201 | 403, _)));
    ensure!(
        (created, rejected) == (LIMIT, CLIENTS - LIMIT),
        "{created} created, {rejected} rejected, unexpected response: {unexpected:?}"
    );

    ensure!(
        c.k("get cm -ncounted -oname")?.lines().count() == LIMIT + 1,
        "the stored ConfigMaps do not match the responses"
    );
    ensure!(used()? == (LIMIT + 1).to_string(), "wrong usage in the quota's status");

    c.k("delete namespace counted --timeout=60s").map(drop)
}
