//! End-to-end steps for the expiry and the rotation of the CA.

use super::vip::LoadClient;
use crate::cluster::{Cluster, CommandOutput};
use crate::faults::sign_expired_copy;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const PYTHON: &str = "raftsman.local/python:1";
const CA_DATA: &str = "clusters[0].cluster.certificate-authority-data";

/// Reads the CA once, as most clients do, and then keeps sending requests over new connections.
const IN_CLUSTER_CLIENT: &str = r#"
import os, ssl, time, urllib.request as http
account = "/var/run/secrets/kubernetes.io/serviceaccount/"
tls = ssl.create_default_context(cafile=account + "ca.crt")
headers = {"Authorization": "Bearer " + open(account + "token").read()}
url = "https://%s/api" % os.environ["KUBERNETES_SERVICE_HOST"]
while True:
    try:
        print(http.urlopen(http.Request(url, headers=headers), context=tls, timeout=30).status, flush=True)
    except Exception as error:
        print(repr(error), flush=True)
    time.sleep(0.1)
"#;

fn kubeconfig_value(c: &Cluster, path: &str) -> Result<String> {
    c.k(&format!("config view --raw --minify -ojsonpath={{.{path}}}"))
}

fn pki_file(c: &Cluster, host: &str, name: &str) -> Result<String> {
    std::fs::read_to_string(c.dir().join(host).join("pki").join(name)).with_context(|| format!("{name} of {host}"))
}

/// Puts the cluster in the state of one that was off until its CA and all its certificates had expired.
fn expire_everything(c: &Cluster, hosts: &[&str]) -> Result<()> {
    let mut openssl = Command::new("openssl");
    openssl.current_dir(c.dir().join("m1/pki")).args(["x509", "-in", "ca.crt", "-signkey", "ca.key", "-days", "0"]);
    let expired_ca = CommandOutput::from_output(openssl.output()?).ok()?;

    for host in hosts {
        let pki = c.dir().join(host).join("pki");
        std::fs::write(pki.join("host.crt"), sign_expired_copy(c, &pki)?)?;
        std::fs::write(pki.join("ca.crt"), &expired_ca)?;
    }

    let admin = tempfile::tempdir()?;
    let certificate = kubeconfig_value(c, "users[0].user.client-certificate-data")?;
    let key = kubeconfig_value(c, "users[0].user.client-key-data")?;
    std::fs::write(admin.path().join("host.crt"), STANDARD.decode(&certificate)?)?;
    std::fs::write(admin.path().join("host.key"), STANDARD.decode(key)?)?;

    let kubeconfig = c.dir().join("admin.kubeconfig");
    let expired = std::fs::read_to_string(&kubeconfig)?
        .replace(&certificate, &STANDARD.encode(sign_expired_copy(c, admin.path())?))
        .replace(&kubeconfig_value(c, CA_DATA)?, &STANDARD.encode(&expired_ca));
    std::fs::write(kubeconfig, expired)?;
    std::fs::write(c.dir().join("pki/ca.crt"), expired_ca)?;

    // The copies are valid in the second in which they were signed.
    let signed = jiff::Timestamp::now().as_second();
    c.wait("the expiry", TIMEOUT, || Ok(jiff::Timestamp::now().as_second() > signed)).map(drop)
}

/// Masters extend an expired CA by themselves. The kubeconfig and the nodes need one command each.
pub fn after_expiry(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let hosts = [c.nodes(), c.masters()].concat();
    hosts.iter().try_for_each(|host| c.host("stop", host))?;
    expire_everything(c, &hosts)?;
    let expired_ca = pki_file(c, "m1", "ca.crt")?;
    let start = Instant::now();
    hosts.iter().rev().try_for_each(|host| c.host("start", host))?;
    c.wait("the extension of the CA", TIMEOUT, || Ok(pki_file(c, "m1", "ca.crt")? != expired_ca))?;
    c.wait("kubectl to reject the expired CA", TIMEOUT, || {
        c.kubectl_at("m1", &["get", "--raw", "/api"])?.expect_failure("expired").map(|_| true)
    })?;

    c.raftsman(&format!("pki renew-admin --ca-dir {}", c.dir().join("pki").display()))?.ok()?;
    c.wait_for_masters(&c.masters())?;
    c.raftsman("pki renew --all")?.ok()?;
    c.wait("the same extended CA on all hosts and for pods", TIMEOUT, || {
        let published = c.k("get configmap kube-root-ca.crt -ojsonpath={.data.ca\\.crt}")?;
        let stored = hosts.iter().map(|host| pki_file(c, host, "ca.crt")).collect::<Result<Vec<_>>>()?;
        Ok(stored.iter().all(|ca| *ca != expired_ca && ca.trim() == published.trim()))
    })?;
    c.k("wait --for=condition=Ready nodes --all --timeout=60s")?;
    measurements.add("return after the CA's expiry", start.elapsed());
    let status = c.raftsman("status")?.stdout;
    ensure!(status.contains("replace it with `raftsman pki rotate-ca`"), "no warning about the CA: {status}");
    Ok(())
}

/// Starts a pod with [`IN_CLUSTER_CLIENT`], and waits for its first response.
fn start_pod(c: &Cluster, name: &str) -> Result<()> {
    let container = json!({ "name": "main", "image": PYTHON, "command": ["python3", "-c", IN_CLUSTER_CLIENT] });
    let spec = json!({ "terminationGracePeriodSeconds": 0, "containers": [container] });
    c.apply(&json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec }).to_string())?;
    c.wait(&format!("a response in pod {name}"), TIMEOUT, || Ok(!c.k(&format!("logs {name}"))?.is_empty())).map(drop)
}

/// Deletes the pod after one more request, and returns the number of its requests, all of which must have succeeded.
fn finish_pod(c: &Cluster, name: &str) -> Result<usize> {
    let log = || c.k(&format!("logs {name}"));
    let before = log()?.lines().count();
    c.wait(&format!("a further request in pod {name}"), TIMEOUT, || Ok(log()?.lines().count() > before + 1))?;
    let log = log()?;
    let failed: Vec<&str> = log.lines().filter(|line| *line != "200").collect();
    ensure!(failed.is_empty(), "{} requests failed in pod {name}: {failed:?}", failed.len());
    c.k(&format!("delete pod {name} --timeout=30s"))?;
    Ok(log.lines().count())
}

/// Stops the client after one more request, and returns the number of its requests, all of which must have succeeded.
fn finish_client(c: &Cluster, client: LoadClient) -> Result<usize> {
    let now = Instant::now();
    let waited = c.wait("a further request", TIMEOUT, || Ok(client.first_success_after(now).is_some()));
    let attempts = client.finish()?;
    let failed: Vec<&String> = attempts.iter().filter_map(|attempt| attempt.outcome.as_ref().err()).collect();
    ensure!(failed.is_empty(), "{} of {} requests failed: {failed:?}", failed.len(), attempts.len());
    waited.map(|_| attempts.len())
}

fn kubectl_with(c: &Cluster, kubeconfig: &Path, line: &str) -> Command {
    let mut command = c.kubectl_command(&["--kubeconfig"]);
    command.arg(kubeconfig).args(line.split_whitespace());
    command
}

/// No request fails during the rotation and the retirement. Afterwards the previous CA's certificates are rejected, and
/// hosts can join.
pub fn under_load(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let old_kubeconfig = tempfile::NamedTempFile::new()?;
    std::fs::copy(c.dir().join("admin.kubeconfig"), old_kubeconfig.path())?;
    let old_ca = pki_file(c, "m1", "ca.crt")?;
    let old_key = pki_file(c, "m1", "ca.key")?;
    let as_old = |line: &str| kubectl_with(c, old_kubeconfig.path(), line);
    start_pod(c, "before")?;

    let for_old = c.clone();
    let for_writes = c.clone();
    let for_exec = c.clone();
    let path = old_kubeconfig.path().to_owned();
    let exec_as_old =
        move |_: &str| Ok(CommandOutput::from_output(kubectl_with(&for_old, &path, "exec before -- true").output()?));
    let old_client = LoadClient::start(exec_as_old, "old");
    let write = move |name: &str| for_writes.kubectl(&["label", "--overwrite", "node/n1", &format!("ca={name}")]);
    let writer = LoadClient::start(write, "write");

    let mut watch = as_old("get nodes --watch -oname").stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut watched = BufReader::new(watch.stdout.take().context("the watch has no output")?);
    ensure!(watched.read_line(&mut String::new())? > 0, "the watch did not start");

    let mut timed = |line: &str| -> Result<()> {
        let start = Instant::now();
        c.raftsman(line)?.ok()?;
        measurements.add(line, start.elapsed());
        Ok(())
    };

    // Start times have a resolution of one second.
    let started = jiff::Timestamp::now().as_second();
    c.wait("the next second", TIMEOUT, || Ok(jiff::Timestamp::now().as_second() > started))?;
    timed("pki rotate-ca")?;
    let status = c.raftsman("status")?.stdout;
    ensure!(status.contains("continue with `raftsman pki retire-ca`"), "the rotation is not shown: {status}");

    let updated = Instant::now();
    c.wait("a request with the old kubeconfig", TIMEOUT, || Ok(old_client.first_success_after(updated).is_some()))?;
    let error = c.raftsman("pki retire-ca")?.expect_failure("default/before")?;
    ensure!(error.contains("kubernetes-admin"), "the old kubeconfig was not noticed: {error}");

    start_pod(c, "after")?;
    let exec = LoadClient::start(move |_| for_exec.raftsman("exec after -- true"), "exec");
    let mut requests = finish_client(c, old_client)? + finish_pod(c, "before")?;
    ensure!(watch.try_wait()?.is_none(), "the watch of the old kubeconfig ended before the retirement");

    // The old kubeconfig's use counts for an hour.
    timed("pki retire-ca --ignore-clients")?;
    requests += finish_client(c, writer)? + finish_client(c, exec)? + finish_pod(c, "after")?;
    println!("    {requests} requests, none failed");
    c.k("label node/n1 ca-")?;

    c.wait("the end of the old kubeconfig's watch", TIMEOUT, || Ok(watch.try_wait()?.is_some()))?;
    let run_as_old = |line: &str| as_old(line).output().map(CommandOutput::from_output);
    run_as_old("get --raw /api")?.expect_failure("unknown authority")?;
    let new_ca = c.dir().join("m1/pki/ca.crt");
    run_as_old(&format!("get --raw /api --certificate-authority {}", new_ca.display()))?.expect_failure("logged in")?;

    for host in [c.masters(), c.nodes()].concat() {
        ensure!(!pki_file(c, host, "ca.crt")?.contains(&old_ca), "{host} still trusts the previous CA");
    }
    for master in c.masters() {
        c.wait("the deletion of the previous key", TIMEOUT, || Ok(!pki_file(c, master, "ca.key")?.contains(&old_key)))?;
    }

    c.raftsman(&format!("host add --learner --name {}", c.name))?.ok()?;
    c.wait("the new key on the new master", TIMEOUT, || {
        Ok(pki_file(c, "m4", "ca.key")? == pki_file(c, "m1", "ca.key")?)
    })?;
    c.host("remove", "m4")
}
