//! The requests that run during an upgrade.

use super::TIMEOUT;
use super::application::Application;
use super::objects::wait_for_ready_pods;
use crate::cluster::Cluster;
use crate::steps::pod;
use crate::steps::poller::Poller;
use crate::steps::vip::{self, LoadClient};
use crate::writer::{self, Writer};
use anyhow::{Context, Result, ensure};
use std::time::Instant;

const NAMESPACE: &str = "load";

/// Writes to every master, and requests to the Service `web`: by name from a pod, and at every node's port.
pub struct Load {
    writer: Writer,
    node_ports: Poller,
}

impl Load {
    pub fn start(c: &Cluster, application: &Application) -> Result<Self> {
        c.k(&format!("create namespace {NAMESPACE}"))?;
        let urls = application.wait_until_serving()?;

        c.apply(&pod("client", "while sleep 0.2; do wget -q -O /dev/null http://web/id && echo ok; done"))?;
        wait_for_ready_pods(c, "client", 1)?;

        Ok(Self { writer: Writer::start(c, NAMESPACE, "w", &c.masters()), node_ports: Poller::start(c, vec![urls]) })
    }

    /// Checks that no request to the Service has failed so far.
    pub fn ensure_service_answered(&self, c: &Cluster) -> Result<()> {
        self.node_ports.ensure_no_failures().context("the Service's NodePort")?;

        let log = c.k("logs client")?;
        let failures: Vec<&str> = log.lines().filter(|line| *line != "ok").collect();
        ensure!(failures.is_empty(), "requests from a pod to the Service's name failed: {failures:?}");
        Ok(())
    }

    /// Checks the Service, and that every master has each acknowledged write. A write may fail while its master is down.
    pub fn finish(self, c: &Cluster) -> Result<()> {
        let logged = c.k("logs client")?.len();
        c.wait("another request from the pod", TIMEOUT, || Ok(c.k("logs client")?.len() > logged))?;
        self.ensure_service_answered(c)?;

        let acknowledged = self.writer.stop()?;
        ensure!(!acknowledged.is_empty(), "no write was acknowledged");
        writer::ensure_none_lost(c, NAMESPACE, &acknowledged, &c.masters())
    }
}

/// Runs `action` while kubectl and the raftsman CLI read and write as a user does, without choosing a master. None of
/// their requests may fail.
pub fn with_api_clients<T>(c: &Cluster, action: impl FnOnce() -> Result<T>) -> Result<T> {
    c.k(&format!("create namespace {}", vip::NAMESPACE))?;
    let reader = c.clone();
    let read = move |_: &str| reader.kubectl(&["-n", vip::NAMESPACE, "get", "configmaps", "--request-timeout=20s"]);

    let writers = [LoadClient::kubectl(c, "kubectl", "20s"), LoadClient::raftsman(c, "raftsman")];
    let reader = LoadClient::start(read, "read");
    let wait_for_requests = || {
        let now = Instant::now();
        c.wait("a request of each client", TIMEOUT, || {
            Ok(writers.iter().chain([&reader]).all(|client| client.first_success_after(now).is_some()))
        })
    };

    wait_for_requests()?;
    let result = action()?;
    wait_for_requests()?;

    let reads = reader.finish()?;
    let mut writes = Vec::new();
    for writer in writers {
        writes.extend(writer.finish()?);
    }

    let failure = reads.iter().chain(&writes).find_map(|attempt| attempt.outcome.as_ref().err());
    ensure!(failure.is_none(), "an API request failed: {failure:?}");
    vip::ensure_none_lost(c, &writes)?;

    Ok(result)
}
