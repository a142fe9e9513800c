//! A tenant's wildcard certificate does not displace the shared one that another tenant's host uses.

use super::TIMEOUT;
use super::bystander::HOST;
use super::manifests::INGRESSES;
use super::testbed::{Testbed, gateway_address};
use super::user::User;
use crate::lab::run;
use anyhow::Result;
use serde_json::json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

pub fn shared_one_wins(testbed: &Testbed) -> Result<()> {
    let gateway = gateway_address(&testbed.cluster, &testbed.admin, 443)?;
    let directory = tempfile::tempdir()?;
    testbed.bystander.publish("a.tls")?;

    // The tenant's Ingress is first by age and by name.
    offer_wildcard(testbed, &testbed.limited, gateway, directory.path())?;
    let shared = offer_wildcard(testbed, &testbed.admin, gateway, directory.path())?;
    expect_certificate(gateway, &format!("a.tls.{HOST}"), &shared)?;

    testbed.limited.delete(INGRESSES, "tls")?;
    testbed.admin.delete(INGRESSES, "tls")
}

/// Has the gateway load a certificate that covers the bystander's host, and returns the certificate's file.
fn offer_wildcard(testbed: &Testbed, user: &User, gateway: SocketAddr, directory: &Path) -> Result<PathBuf> {
    let own_host = format!("{}.tls.test", user.namespace);
    let hosts = [own_host.clone(), format!("*.tls.{HOST}")];
    let certified = rcgen::generate_simple_self_signed(hosts.clone())?;

    let file = directory.join(user.namespace);
    std::fs::write(&file, certified.cert.pem())?;

    let data = json!({ "tls.crt": certified.cert.pem(), "tls.key": certified.signing_key.serialize_pem() });
    let spec = json!({ "rules": [{ "host": own_host }], "tls": [{ "hosts": hosts, "secretName": "tls" }] });
    user.create("secrets", "tls", json!({ "type": "kubernetes.io/tls", "stringData": data }))?;
    user.create(INGRESSES, "tls", json!({ "spec": spec }))?;

    let is_loaded = || expect_certificate(gateway, &own_host, &file).map(|()| true);
    testbed.cluster.wait(&format!("the gateway has the certificate of {own_host}"), TIMEOUT, is_loaded)?;
    Ok(file)
}

/// Accepts any status code, because only the handshake matters.
fn expect_certificate(gateway: SocketAddr, host: &str, certificate: &Path) -> Result<()> {
    let timeout = TIMEOUT.as_secs().to_string();
    let certificate = certificate.display().to_string();
    let target = format!("::{gateway}");
    let url = format!("https://{host}/");

    run("curl", &["-sS", "--max-time", &timeout, "--cacert", &certificate, "--connect-to", &target, &url]).map(drop)
}
