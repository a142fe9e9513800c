//! The Gateway API's schemas, and a Gateway with its own address.

use crate::cluster::Cluster;
use crate::lab::run;
use anyhow::{Result, ensure};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const PROXY_SERVICES: &str = "get services -nraftsman-gateway -oname";

const OBJECTS: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: own}
spec:
  gatewayClassName: raftsman
  listeners: [{name: http, port: 8080, protocol: HTTP}, {name: tcp, port: 9000, protocol: TCP}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: own}
spec: {parentRefs: [{name: own}], rules: [{matches: [{path: {value: /}}], backendRefs: [{name: shop, port: 80}]}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: own}
spec: {parentRefs: [{name: own}], rules: [{backendRefs: [{name: shop, port: 80}]}]}
";

/// Needs the installed gateway, and a Service `shop` that responds with its name.
pub fn check_own_address(c: &Cluster) -> Result<()> {
    for (valid, invalid, error) in [
        ("value: /", "value: /a/../b", "dot segment"),
        ("name: shop, port: 80", "name: shop", "requires port"),
        ("protocol: TCP", "protocol: TCP, hostname: a.com", "hostname is not allowed"),
    ] {
        let objects = OBJECTS.replace(valid, invalid);
        c.kubectl_with(&["apply", "--dry-run=server", "-f", "-"], &objects)?.expect_failure(error)?;
    }
    let services = c.k(PROXY_SERVICES)?;
    c.apply(OBJECTS)?;
    c.k("wait --for=condition=Programmed gateway/own --timeout=60s")?;
    let [address, shared] = ["gateway own", "gateway shop"].map(|name| c.field(name, ".status.addresses[0].value"));
    let address = address?;
    ensure!(!address.is_empty() && address != shared?, "the Gateway has no address of its own: {address:?}");
    for port in [8080, 9000] {
        let url = format!("http://{address}:{port}/");
        c.wait(&format!("{url} responds"), TIMEOUT, || {
            Ok(run("curl", &["-sS", "--fail", "--max-time", "2", url.as_str()])?.trim() == "shop")
        })?;
    }
    c.kubectl_with(&["delete", "-f", "-"], OBJECTS)?.ok()?;
    c.wait("the Gateway's Service is deleted", TIMEOUT, || Ok(c.k(PROXY_SERVICES)? == services)).map(drop)
}
