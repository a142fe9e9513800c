//! Discovery of masters that are missing from the kubeconfig, which goes stale as membership changes.
//!
//! Uses the EndpointSlice of the `kubernetes` Service rather than `/raftsman/v1/members`: it has the API addresses,
//! lists only live masters, costs the server one read, and needs no admin rights.

use crate::connect::cluster::Cluster;
use crate::connect::error::ClientError;
use crate::connect::masters::Masters;
use http::Uri;
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

const ENDPOINT_SLICE_PATH: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
/// Commands that finish sooner than this need no other master.
const DISCOVERY_DELAY: Duration = Duration::from_millis(500);
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(60);

impl Masters {
    /// Asks master `index` for the list of masters in a background task, at most once per [`DISCOVERY_INTERVAL`].
    pub(super) fn discover_in_background(self: &Arc<Self>, index: usize) {
        if !self.discovery_enabled() {
            return;
        }

        let mut last = self.last_discovery.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| last.elapsed() < DISCOVERY_INTERVAL) {
            return;
        }
        *last = Some(Instant::now());

        let masters = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(DISCOVERY_DELAY).await;
            match masters.get_from(index, ENDPOINT_SLICE_PATH).await {
                Ok((200, body)) => {
                    let slice = serde_json::from_slice(&body).unwrap_or_default();
                    for server in servers(&slice) {
                        masters.add(server);
                    }
                }
                // Forbidden, or not served by this cluster: keep using the kubeconfig's servers.
                Ok((code, _)) => tracing::debug!(code, "master discovery was rejected"),
                Err(reason) => {
                    tracing::debug!(%reason, "master discovery failed");
                    masters.expire_discovery();
                }
            }
        });
    }
}

impl Cluster {
    /// Discovers the masters now, even if the context selects a single master. Returns the indexes of their own
    /// addresses.
    ///
    /// # Errors
    /// Fails if the EndpointSlice cannot be read.
    pub async fn discover_masters(&self) -> Result<Vec<usize>, ClientError> {
        let slice = self.read(ENDPOINT_SLICE_PATH).await?;
        Ok(servers(&slice).into_iter().filter_map(|server| self.masters().add(server)).collect())
    }
}

/// The API's URLs in an EndpointSlice.
fn servers(slice: &Value) -> Vec<Uri> {
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let ports = items(&slice["ports"]);
    let port = ports.iter().find(|port| port["name"] == "https").or(ports.first());
    let Some(port) = port.and_then(|port| u16::try_from(port["port"].as_u64()?).ok()) else {
        return Vec::new();
    };
    let addresses = items(&slice["endpoints"]).into_iter().flat_map(|endpoint| items(&endpoint["addresses"]));
    let ips = addresses.filter_map(|address| address.as_str()?.parse::<IpAddr>().ok());
    ips.filter_map(|ip| format!("https://{}/", SocketAddr::new(ip, port)).parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::fake::{FakeCluster, FakeResponse};
    use serde_json::json;

    #[test]
    fn extracts_api_urls_from_endpoint_slice() {
        let slice = json!({
            "endpoints": [{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2", "fd00::1", "odd"]}],
            "ports": [{"name": "other", "port": 1}, {"name": "https", "port": 6443}],
        });

        let urls: Vec<String> = servers(&slice).iter().map(ToString::to_string).collect();
        assert_eq!(urls, ["https://10.0.0.1:6443/", "https://10.0.0.2:6443/", "https://[fd00::1]:6443/"]);
        assert!(servers(&json!({})).is_empty() && servers(&Value::Null).is_empty());
    }

    fn slice(address: SocketAddr) -> String {
        let endpoints = json!([{"addresses": [address.ip().to_string()]}]);
        json!({"endpoints": endpoints, "ports": [{"name": "https", "port": address.port()}]}).to_string()
    }

    #[tokio::test]
    async fn fails_over_to_master_missing_from_kubeconfig() {
        let fake = FakeCluster::new();
        let unknown = fake.server(|_| FakeResponse::Json(200, json!({"from": "new"}).to_string())).await;
        let text = slice(unknown.address);
        let known = fake
            .server(move |line| {
                let from = json!({"from": "old"}).to_string();
                FakeResponse::Json(200, if line.contains(ENDPOINT_SLICE_PATH) { text.clone() } else { from })
            })
            .await;
        let cluster = fake.cluster(&[known.address]).await;

        assert_eq!(cluster.read("/version").await.unwrap()["from"], "old");

        let discovered = async {
            while cluster.masters().count() < 2 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), discovered).await.unwrap();
        assert_eq!(cluster.masters().servers().count(), 1, "servers() lists only the kubeconfig's");

        drop(known);
        assert_eq!(cluster.read("/version").await.unwrap()["from"], "new");
    }

    #[tokio::test]
    async fn explicit_discovery_works_in_single_master_context() {
        let fake = FakeCluster::new();
        let other = fake.server(|_| FakeResponse::Disconnect).await.address;
        let server = fake.server(move |_| FakeResponse::Json(200, slice(other))).await;
        let target =
            crate::kubeconfig::Target { context: Some("fake-m0".to_owned()), ..fake.target(&[server.address]) };
        let cluster = Cluster::open(&target).await.unwrap();
        assert_eq!(
            (cluster.discover_masters().await.unwrap(), cluster.discover_masters().await.unwrap()),
            (vec![1], vec![1])
        );
        assert_eq!(cluster.masters().name(1), format!("https://{other}"));
    }

    #[tokio::test]
    async fn single_master_context_disables_background_discovery() {
        let fake = FakeCluster::new();
        let address = {
            let server = fake.server(|_| FakeResponse::Disconnect).await;
            server.address
        };
        let server = fake.server(move |_| FakeResponse::Json(200, slice(address))).await;
        let target =
            crate::kubeconfig::Target { context: Some("fake-m0".to_owned()), ..fake.target(&[server.address]) };
        let cluster = crate::connect::Cluster::open(&target).await.unwrap();

        cluster.read("/version").await.unwrap();
        tokio::time::sleep(DISCOVERY_DELAY * 2).await;
        assert_eq!((cluster.masters().count(), server.requests.lock().unwrap().len()), (1, 1));
    }
}
