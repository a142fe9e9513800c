//! The tenant whose work must succeed whatever the others do.

use super::TIMEOUT;
use super::manifests::{INGRESSES, PAGE, WEB_PORT, ingress, web_pod, workload};
use super::user::User;
use crate::cluster::Cluster;
use crate::lab::run;
use anyhow::{Context, Result, ensure};
use http::Method;
use serde_json::json;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

pub const HOST: &str = "quiet.test";
/// The `app` label of the pods that each round replaces.
pub const ROLLED_APP: &str = "rolled";
/// For `kubectl exec`, which makes several requests.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(120);

pub struct Bystander {
    pub user: User,
    cluster: Cluster,
    gateway: SocketAddr,
}

impl Bystander {
    pub fn new(c: &Cluster, user: User, gateway: SocketAddr) -> Self {
        Self { user, cluster: c.clone(), gateway }
    }

    pub fn deploy(&self) -> Result<()> {
        let service = json!({ "spec": { "selector": { "app": "web" }, "ports": [{ "port": WEB_PORT }] } });
        self.user.create("pods", "web", web_pod("web"))?;
        self.user.create("services", "web", service)?;
        self.user.create(INGRESSES, "web", ingress(HOST, &["/"], "web"))?;
        self.user.create("deployments.apps", "web", workload(&web_pod(ROLLED_APP)))?;

        for check in [Self::request_page, Self::look_up, Self::search_logs] {
            self.cluster.wait("the bystander is up", TIMEOUT, || check(self).map(|()| true))?;
        }
        Ok(())
    }

    /// One round, which needs the gateway, the resolver, the node's agent, the API and the controllers.
    pub fn work(&self) -> Result<()> {
        self.request_page()?;
        self.look_up()?;
        self.search_logs()?;
        self.roll_out()
    }

    pub fn request_page(&self) -> Result<()> {
        self.request_from(HOST)
    }

    fn request_from(&self, host: &str) -> Result<()> {
        let timeout = TIMEOUT.as_secs().to_string();
        let header = format!("Host: {host}");
        let page = run("curl", &["-sS", "--max-time", &timeout, "-H", &header, &format!("http://{}/", self.gateway)])?;
        ensure!(page == PAGE, "the gateway responded for {host} with {page:?}");

        Ok(())
    }

    /// Adds a subdomain. Returns once the gateway has planned this and all earlier Ingresses.
    pub fn publish(&self, name: &str) -> Result<Duration> {
        let start = Instant::now();
        let host = format!("{name}.{HOST}");

        self.user.create(INGRESSES, name, ingress(&host, &["/"], "web"))?;
        self.cluster
            .wait(&format!("the gateway serves {host}"), TIMEOUT, || self.request_from(&host).map(|()| true))?;
        Ok(start.elapsed())
    }

    /// Resolves its own Service from inside its pod, and connects to it.
    pub fn look_up(&self) -> Result<()> {
        let start = Instant::now();
        let page = self.user.kubectl(&format!("exec web -- wget -qO- http://web:{WEB_PORT}/"))?;

        ensure!(page == PAGE, "the Service responded with {page:?}");
        ensure!(start.elapsed() < LOOKUP_TIMEOUT, "the lookup took {:?}", start.elapsed());
        Ok(())
    }

    fn search_logs(&self) -> Result<()> {
        let path = format!("/raftsman/v1/logs?namespace={}&pod=web", self.user.namespace);
        let response = self.user.send(Method::GET, &path, None)?;
        ensure!(response.contains("started web"), "the log search returned {response}");

        Ok(())
    }

    fn roll_out(&self) -> Result<()> {
        let metadata = json!({ "annotations": { "round": jiff::Timestamp::now().to_string() } });
        self.user.patch("deployments.apps", "web", &json!({ "spec": { "template": { "metadata": metadata } } }))?;

        let status = self.user.kubectl(&format!("rollout status deployment/web --timeout={}s", TIMEOUT.as_secs()));
        status.context("the rollout did not finish").map(drop)
    }
}
