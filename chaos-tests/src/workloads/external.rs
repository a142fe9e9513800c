//! External traffic to the web pods: through a LoadBalancer address, and through an Ingress of the built-in proxy.

use super::http::{fetch_page, poll_continuously};
use super::{Context, NAMESPACE, Workload};
use crate::record::Stream;
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use std::time::Duration;

pub(super) const GATEWAY_NAMESPACE: &str = "raftsman-gateway";
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);

const MANIFEST: &str = "
apiVersion: v1
kind: Service
metadata: {name: balanced}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - host: web
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
";

pub(crate) const ENTRY_POINTS: [Stream; 2] = [Stream::Balancer, Stream::Ingress];

pub(super) struct ExternalTraffic;

/// The address in the status of the Service or Ingress.
pub(super) async fn address(c: &Context, entry_point: Stream) -> Result<String> {
    let path = match entry_point {
        Stream::Ingress => format!("/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/ingresses/web"),
        _ => format!("/api/v1/namespaces/{NAMESPACE}/services/balanced"),
    };
    let object = c.get_from_any_master(&path).await?;
    let ip = object["status"]["loadBalancer"]["ingress"][0]["ip"].as_str().context("no load balancer address")?;
    Ok(format!("{ip}:80"))
}

/// Sends one request through `entry_point`.
pub(crate) async fn probe(c: &Context, entry_point: Stream) -> Result<()> {
    fetch_page(&address(c, entry_point).await?).await
}

#[async_trait]
impl Workload for ExternalTraffic {
    fn name(&self) -> &'static str {
        "load balancer and Ingress"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.cli_with("apply -f -", &c.cli("gateway --manifest").await?).await?;
        c.apply(MANIFEST.to_owned()).await?;
        let rollout =
            format!("rollout status daemonset/gateway -n{GATEWAY_NAMESPACE} --timeout=120s --request-timeout=0");
        c.kubectl(&rollout).await?;

        let deadline = c.now() + SETUP_TIMEOUT;
        for entry_point in ENTRY_POINTS {
            while let Err(error) = probe(c, entry_point).await {
                if c.now() > deadline {
                    return Err(error.context(entry_point.name()));
                }
                c.pause(Duration::from_millis(200)).await;
            }
        }

        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let poll = |entry_point| async move {
            poll_continuously(c, entry_point, "", &address(c, entry_point).await?).await;
            Ok(())
        };
        futures::future::join_all(ENTRY_POINTS.map(poll)).await.into_iter().collect()
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}
