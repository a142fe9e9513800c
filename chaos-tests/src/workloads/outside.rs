//! The web as clients outside reach it: at a load balancer's address, and by an Ingress of the built-in proxy.

use super::http::{page, steadily};
use super::{Context, NAMESPACE, Workload};
use crate::record::Stream;
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);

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

/// The ways in.
pub(crate) const WAYS: [Stream; 2] = [Stream::Balancer, Stream::Ingress];

/// See the module.
pub(super) struct Outside;

/// Where the object of a way says that it is reached.
async fn address(c: &Context, way: Stream) -> Result<String> {
    let path = match way {
        Stream::Ingress => format!("/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/ingresses/web"),
        _ => format!("/api/v1/namespaces/{NAMESPACE}/services/balanced"),
    };
    let object = c.any(&path).await?;
    let ip = object["status"]["loadBalancer"]["ingress"][0]["ip"].as_str().context("it has no address")?;
    Ok(format!("{ip}:80"))
}

/// The web answers by this way.
pub(crate) async fn works(c: &Context, way: Stream) -> Result<()> {
    page(&address(c, way).await?).await
}

#[async_trait]
impl Workload for Outside {
    fn name(&self) -> &'static str {
        "load balancer and Ingress"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.cli_with("apply -f -", &c.cli("gateway --manifest").await?).await?;
        c.apply(MANIFEST.to_owned()).await?;
        c.kubectl("rollout status daemonset/gateway -nraftsman-gateway --timeout=120s --request-timeout=0").await?;
        let end = c.now() + PATIENCE;
        for way in WAYS {
            while let Err(error) = works(c, way).await {
                if c.now() > end {
                    return Err(error.context(way.name()));
                }
                c.pause(Duration::from_millis(200)).await;
            }
        }
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let ask = |way| async move {
            steadily(c, way, "", &address(c, way).await?).await;
            Ok(())
        };
        futures::future::join_all(WAYS.map(ask)).await.into_iter().collect()
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}
