//! End-to-end steps for the renewal of certificates and the rotation of the service account key.

use super::vip::LoadClient;
use crate::cluster::{Cluster, CommandOutput};
use crate::faults::sign_expired_copy;
use crate::measurements::Measurements;
use crate::steps::{catch_up, pod};
use anyhow::{Context, Result, ensure};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const EXTRA_NAME: &str = "api.example.test";

fn certificate_file(c: &Cluster, host: &str) -> Result<String> {
    std::fs::read_to_string(c.dir().join(host).join("pki/host.crt")).with_context(|| format!("host.crt of {host}"))
}

/// Whether a new connection to the port gets the certificate that is in the host's file.
fn serves_its_file(c: &Cluster, host: &str, port: u16) -> Result<bool> {
    let address = format!("{}:{port}", c.address(host)?);
    let output = Command::new("openssl").args(["s_client", "-connect", &address]).stdin(Stdio::null()).output()?;
    Ok(String::from_utf8_lossy(&output.stdout).contains(certificate_file(c, host)?.trim()))
}

/// Reads from a master over a new connection, verifying its certificate for `name`.
fn get(c: &Cluster, master: &str, name: &str, token: &str, path: &str) -> Result<CommandOutput> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--fail", "--noproxy", "*", "--max-time", "20", "-H", &format!("Authorization: Bearer {token}")]);
    curl.args(["--resolve", &format!("{name}:6443:{}", c.address(master)?), "--cacert"])
        .arg(c.dir().join("pki/ca.crt"));
    Ok(CommandOutput::from_output(curl.arg(format!("https://{name}:6443{path}")).output()?))
}

fn new_token(c: &Cluster, master: &str) -> Result<String> {
    Ok(c.kubectl_at(master, &["create", "token", "default"])?.ok()?.trim().to_owned())
}

/// Uses the token at every master, and stops at the first failure.
fn use_everywhere(c: &Cluster, token: &str) -> Result<CommandOutput> {
    let [first, second, last] = c.masters();
    for master in [first, second] {
        get(c, master, "kubernetes", token, "/api")?.ok()?;
    }
    get(c, last, "kubernetes", token, "/api")
}

/// Every certificate and the service account key are replaced while clients use them.
pub fn under_load(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(&pod("renewal", "echo up; sleep 1000"))?;
    c.k("wait --for=condition=Ready pod/renewal --timeout=60s")?;
    c.masters().into_iter().try_for_each(|master| catch_up(c, master))?;

    let old_token = new_token(c, "m1")?;
    let for_old = c.clone();
    let for_new = c.clone();
    let for_logs = c.clone();
    let token = old_token.clone();
    let clients = [
        LoadClient::start(move |_| use_everywhere(&for_old, &token), "old-token"),
        LoadClient::start(move |_| use_everywhere(&for_new, &new_token(&for_new, "m2")?), "new-token"),
        LoadClient::start(move |_| for_logs.raftsman("logs renewal"), "logs"),
    ];

    let mut timed = |line: &str| -> Result<()> {
        let start = Instant::now();
        c.raftsman(line)?.ok()?;
        measurements.add(line, start.elapsed());
        let end = Instant::now();
        let all_succeeded = || Ok(clients.iter().all(|client| client.first_success_after(end).is_some()));
        c.wait("a request of every client", TIMEOUT, all_succeeded).map(drop)
    };

    timed(&format!("pki names --add {EXTRA_NAME}"))?;
    let hosts = [c.masters(), c.nodes()].concat();
    let before = hosts.iter().map(|host| certificate_file(c, host)).collect::<Result<Vec<_>>>()?;
    timed("pki renew --all")?;
    for (host, before) in hosts.iter().zip(before) {
        let ports: &[u16] = if c.masters().contains(host) { &[6443, 6444] } else { &[6445] };
        for port in ports {
            let is_renewed = || Ok(certificate_file(c, host)? != before && serves_its_file(c, host, *port)?);
            c.wait(&format!("a new certificate on {host}:{port}"), TIMEOUT, is_renewed)?;
        }
    }

    for master in c.masters() {
        get(c, master, EXTRA_NAME, &old_token, "/api")?.ok()?;
    }

    let kubeconfig = || std::fs::read_to_string(c.dir().join("admin.kubeconfig"));
    let before = kubeconfig()?;
    timed("pki renew-admin")?;
    ensure!(kubeconfig()? != before, "the kubeconfig is unchanged");

    timed("pki rotate-token-key")?;
    for client in clients {
        for attempt in client.finish()? {
            attempt.outcome.map_err(anyhow::Error::msg).context("a request failed")?;
        }
    }

    let metrics = c.k("get --raw /metrics")?;
    for kind in ["ca", "master", "node", "administrator"] {
        ensure!(metrics.contains(&format!("expiration_timestamp_seconds{{kind=\"{kind}\"")), "no metric for {kind}");
    }

    c.k("delete pod renewal --timeout=30s")?;
    retire(c, &old_token)
}

fn retire(c: &Cluster, old_token: &str) -> Result<()> {
    let key_count = || c.k("get --raw /openid/v1/jwks").map(|keys| keys.matches("\"kid\"").count());
    ensure!(key_count()? == 2, "the JWKS must list both keys");
    let token = new_token(c, "m3")?;
    c.raftsman("pki retire-token-keys")?.expect_failure("pods may hold tokens")?;
    c.raftsman("pki retire-token-keys --force")?.ok()?;
    ensure!(key_count()? == 1, "the JWKS lists a retired key");
    for master in c.masters() {
        get(c, master, "kubernetes", old_token, "/api")?.expect_failure("401")?;
    }
    use_everywhere(c, &token)?.ok().map(drop)
}

/// A master that was off past expiry returns by itself, also with an outdated `sa.key`, and a node by one command.
pub fn after_expiry(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let mut expired = Vec::new();
    for host in ["m3", "n3"] {
        c.host("stop", host)?;
        let pki = c.dir().join(host).join("pki");
        std::fs::write(pki.join("host.crt"), sign_expired_copy(c, &pki)?)?;
        expired.push(certificate_file(c, host)?);
    }
    // The cluster's first key, which `under_load` has retired.
    let key_file = |host: &str| c.dir().join(host).join("pki/sa.key");
    std::fs::copy(c.dir().join("pki/sa.key"), key_file("m3"))?;
    // The copies are valid in the second in which they were signed.
    let signed = jiff::Timestamp::now().as_second();
    c.wait("the expiry", TIMEOUT, || Ok(jiff::Timestamp::now().as_second() > signed))?;
    c.host("start", "m3")?;
    c.wait_for_masters(&c.masters())?;
    ensure!(!expired.contains(&certificate_file(c, "m3")?), "m3 kept its expired certificate");
    let has_current_keys = || Ok(std::fs::read(key_file("m3"))? == std::fs::read(key_file("m1"))?);
    c.wait("the current service account key on m3", TIMEOUT, has_current_keys)?;

    c.host("start", "n3")?;
    let log = || std::fs::read_to_string(c.dir().join("n3/log"));
    c.wait("the rejection of n3", TIMEOUT, || Ok(log()?.contains("to readmit it, run `raftsman pki renew n3`")))?;
    ensure!(expired.contains(&certificate_file(c, "n3")?), "n3 was readmitted without an order");
    let start = Instant::now();
    c.raftsman("pki renew n3")?.ok()?;
    c.wait("the new certificate of n3", TIMEOUT, || Ok(!expired.contains(&certificate_file(c, "n3")?)))?;
    c.k("wait --for=condition=Ready node/n3 --timeout=60s")?;
    measurements.add("readmission of an expired node", start.elapsed());
    Ok(())
}
