//! Lists the hosts, and fetches their reports on behalf of a client, which may be unable to reach them.

use super::cluster_state;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::NodeClients;
use raftsman_config::{HostConfig, Role};
use raftsman_master_base::{Identity, Peers};
use raftsman_pki::MASTERS_GROUP;
use raftsman_proto::v1::support_client::SupportClient;
use raftsman_proto::v1::support_server::Support;
use raftsman_proto::v1::{HostReportRequest, HostReportResponse};
use raftsman_state::store::Store;
use raftsman_state::{Key, Resource};
use raftsman_store::RaftStore;
use raftsman_support::{HostReport, LogSource, MAX_REPORT_BYTES};
use raftsman_util::panic_guard::try_catch_blocking;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response};

const HOST_TIMEOUT: Duration = Duration::from_secs(10);

pub struct SupportOperations {
    pub config: HostConfig,
    pub store: Arc<RaftStore>,
    pub peers: Arc<Peers>,
    pub nodes: Arc<NodeClients>,
}

impl SupportOperations {
    /// Serves `hosts`, `hosts/NAME` and `cluster`. Returns `None` for other paths.
    ///
    /// # Errors
    /// 404 for an unknown host, 502 for one that gives no report.
    pub async fn part(&self, path: &[&str]) -> Result<Option<Value>, Status> {
        let view = Store::view(&*self.store);

        Ok(Some(match path {
            ["hosts"] => {
                let members = self.store.members().borrow().clone();
                let mut hosts: Vec<&str> = members.all.iter().map(|member| member.name.as_str()).collect();
                let masters = hosts.clone();
                let nodes = view.list(&Resource::from("nodes"), None).map(|node| node.key.name());
                hosts.extend(nodes.filter(|name| !masters.contains(name)));
                json!({ "master": self.config.name, "hosts": hosts })
            }
            ["hosts", name] => json!(self.report_of(name).await?),
            ["cluster"] => {
                let summary = try_catch_blocking(move || cluster_state::summarize(&view)).await;
                summary.map_err(|panic| Status::internal(panic.record("support", "cluster state").to_string()))?
            }
            _ => return Ok(None),
        }))
    }

    async fn own_report(&self) -> HostReport {
        let report = HostReport::collect(json!(self.config), LogSource::of_this_process()).await;
        HostReport { raft: format!("{:#}\n", json!(self.store.status())), metrics: self.store.metrics(), ..report }
    }

    async fn report_of(&self, name: &str) -> Result<HostReport, Status> {
        let view = Store::view(&*self.store);
        let members = self.store.members().borrow().clone();
        let member = members.all.iter().find(|member| member.name == name).map(|member| member.id);
        if member == Some(self.store.status().member) {
            return Ok(self.own_report().await);
        }
        if member.is_none() && view.get(&Key::new(&Resource::from("nodes"), "", name)).is_none() {
            return Err(Status::not_found("", "hosts", name));
        }

        let fetch = async {
            match member {
                Some(member) => self.fetch_from_master(member).await,
                None => self.nodes.host_report(&view, name, self.config.ports.node, MAX_REPORT_BYTES).await,
            }
        };

        let reason = match tokio::time::timeout(HOST_TIMEOUT, fetch).await {
            Ok(Ok(response)) => match serde_json::from_slice(&response.into_inner().report) {
                Ok(report) => return Ok(report),
                Err(error) => format!("invalid report: {error}"),
            },
            Ok(Err(status)) => format!("no report: {}", status.message()),
            Err(_) => format!("no response within {} s", HOST_TIMEOUT.as_secs()),
        };

        Err(Status::new(502, "BadGateway", reason))
    }

    async fn fetch_from_master(&self, member: u64) -> Result<Response<HostReportResponse>, tonic::Status> {
        let Some(channel) = self.peers.channel_without_timeout(member) else {
            return Err(tonic::Status::unavailable("the master is unreachable"));
        };
        SupportClient::new(channel).max_decoding_message_size(MAX_REPORT_BYTES).host_report(HostReportRequest {}).await
    }
}

#[tonic::async_trait]
impl Support for SupportOperations {
    async fn host_report(
        &self,
        request: Request<HostReportRequest>,
    ) -> Result<Response<HostReportResponse>, tonic::Status> {
        // Nodes connect to the peer port too.
        let identity = Identity::from_request(&request)?;
        identity.require_group(MASTERS_GROUP)?;
        identity.require_current(&Store::view(&*self.store), Role::Master)?;
        Ok(self.own_report().await.to_response())
    }
}
