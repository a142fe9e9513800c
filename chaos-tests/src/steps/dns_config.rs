//! DNS records for external names, configured through the `cluster-dns` ConfigMap.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::pod;
use anyhow::{Result, ensure};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Pods resolve a host that is added at runtime. An invalid configuration produces an Event and changes nothing.
pub fn external_hosts(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.kubectl_with(&["apply", "-f", "-"], &pod("asker", "exec sleep 100000"))?.ok()?;
    c.k("wait --for=condition=Ready pod asker --timeout=60s")?;

    let lookup = |name: &str| c.kubectl(&["exec", "asker", "--", "timeout", "5", "nslookup", "-type=a", name]);
    let apply_config = |text: &str| {
        let data = serde_json::json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "cluster-dns", "namespace": "kube-system" },
            "data": { "dns.yaml": text },
        });
        c.apply(&data.to_string())
    };
    let resolves = || Ok(lookup("db.corp.example.")?.stdout.contains("192.0.2.7"));

    ensure!(!resolves()?, "the name resolves before it is configured");
    apply_config("hosts: { db.corp.example: [192.0.2.7] }")?;
    c.wait("pods resolve the name", TIMEOUT, resolves)?;

    apply_config("host: { db.corp.example: [192.0.2.8] }")?;
    c.wait("an Event reports the invalid configuration", TIMEOUT, || {
        Ok(c.k("get events -n kube-system --field-selector=reason=InvalidDNSConfig")?.contains("unknown field `host`"))
    })?;
    ensure!(resolves()?, "the previous configuration no longer applies");

    c.k("delete configmap -n kube-system cluster-dns")?;
    c.wait("pods no longer resolve the name", TIMEOUT, || Ok(!resolves()?))?;

    c.k("delete pod asker --timeout=30s").map(drop)
}
