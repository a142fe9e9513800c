//! An Ingress as a chart for ingress-nginx writes it, in front of the Service `shop`.

use super::{HOST, TIMEOUT};
use crate::cluster::Cluster;
use anyhow::{Result, ensure};
use std::path::Path;
use std::process::Command;

/// Requires a certificate, and asks `shop` for the file that the header `X-File` names.
fn protected_manifest(ca: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Secret
metadata: {{name: clients}}
stringData: {{ca.crt: {ca:?}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: chart
  annotations:
    nginx.ingress.kubernetes.io/auth-tls-secret: default/clients
    nginx.ingress.kubernetes.io/auth-url: http://shop.default.svc.cluster.local/$http_x_file
    nginx.ingress.kubernetes.io/rewrite-target: /$2
spec:
  ingressClassName: nginx
  rules:
  - host: {HOST}
    http:
      paths:
      - {{path: "/app(/|$)(.*)", pathType: ImplementationSpecific, backend: {{service: {{name: shop, port: {{number: 80}}}}}}}}
"#
    )
}

fn manifest() -> String {
    format!(
        r#"
apiVersion: v1
kind: Secret
metadata: {{name: users}}
stringData: {{auth: "ann:{{SHA}}5en6G6MezRroT3XKqkdPOmY/BfQ="}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: chart
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: users
    nginx.ingress.kubernetes.io/rewrite-target: /$2
    nginx.ingress.kubernetes.io/proxy-body-size: "4"
spec:
  ingressClassName: nginx
  tls: [{{hosts: [{HOST}], secretName: shop}}]
  rules:
  - host: {HOST}
    http:
      paths:
      - {{path: "/app(/|$)(.*)", pathType: ImplementationSpecific, backend: {{service: {{name: shop, port: {{number: 80}}}}}}}}
"#
    )
}

/// `address` is the gateway's, and `ca_file` holds the certificate of the Secret `shop`.
pub fn check_annotations(c: &Cluster, address: &str, ca_file: &Path) -> Result<()> {
    let expect_status = |scheme: &str, flags: &[&str], expected: &str| {
        let url = format!("{scheme}://{HOST}/app/route/index.html");
        // Each gateway pod has its own watches, so any request may reach one that has not seen the last change.
        c.wait(&format!("{url} with {flags:?} returns {expected}"), TIMEOUT, || {
            let output = Command::new("curl")
                .args(["-sS", "--max-time", "10", "-o", "/dev/null", "-w", "%{http_code}", "--connect-to"])
                .arg(format!("::{address}:"))
                .arg("--cacert")
                .arg(ca_file)
                .args(flags)
                .arg(&url)
                .output()?;

            let status = String::from_utf8_lossy(&output.stdout);
            ensure!(status == expected, "got {status} {}", String::from_utf8_lossy(&output.stderr).trim());
            Ok(true)
        })
        .map(drop)
    };

    c.apply(&manifest())?;
    // The backend has the file only at the rewritten path.
    expect_status("https", &["--user", "ann:secret"], "200")?;
    expect_status("https", &["--user", "ann:wrong"], "401")?;
    expect_status("https", &[], "401")?;
    expect_status("http", &[], "308")?;
    expect_status("https", &["--user", "ann:secret", "--data", "12345"], "413")?;

    c.k("delete secret/users")?;
    expect_status("https", &["--user", "ann:secret"], "403")?;
    c.k("delete ingress/chart")?;

    let client = rcgen::generate_simple_self_signed(vec!["ann".to_owned()])?;
    let identity = tempfile::NamedTempFile::new()?;
    std::fs::write(identity.path(), client.cert.pem() + &client.signing_key.serialize_pem())?;
    let identity = identity.path().display().to_string();

    c.apply(&protected_manifest(&client.cert.pem()))?;
    expect_status("https", &["--cert", &identity, "--header", "X-File: index.html"], "200")?;
    expect_status("https", &["--cert", &identity, "--header", "X-File: missing"], "500")?;
    expect_status("https", &["--header", "X-File: index.html"], "400")?;

    c.k("delete ingress/chart secret/clients")?;
    // The certificate was required for the whole host, which later checks use.
    super::wait_for_each_gateway(c, ca_file, &[&format!("https://{HOST}/")])
}
