//! The Gateway API's schemas, and a Gateway with its own address.
//!
//! Upstream's tests (v1.6.1) are not part of `scripts/test.sh`: the conformance suite, the validation cases in
//! `tests/cel`, and the invalid examples of the standard channel. To run them:
//!
//! - Use a local IPv4 cluster with one master, one node and the gateway's own CRDs.
//! - Annotate the `GatewayClass` with `raftsman.io/gateway-address: dedicated`, because the suite expects Gateways
//!   with the same hostname to be separate.
//! - Build the suite and its echo server from source, with the libraries of Kubernetes 1.36. Shorter timeouts suffice.
//!   Only the UDP tests use `CoreDNS`, and a small DNS server can stand in for it.
//! - Select the features in `status.supportedFeatures`. There is no mesh, `retry` is experimental, and the test of
//!   infrastructure propagation expects the Service in the Gateway's namespace.
//! - For the validation cases, compare acceptance and rejection, not the wording of errors.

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
