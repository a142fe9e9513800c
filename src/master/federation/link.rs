//! A member's heartbeats. They also choose the hub's server, follow its masters and CA, and renew the credentials.

use crate::Federation;
use crate::client::{Endpoint, HubError};
use crate::member::{CONNECTION_SECRET, LINK_STATUS, stored_connection};
use crate::objects::{Objects, config_map, secret};
use raftsman_federation::membership::LocalCluster;
use raftsman_federation::membership::api::{Connection, Heartbeat, HeartbeatResponse};
use raftsman_federation::membership::health::HEARTBEAT_INTERVAL;
use raftsman_federation::membership::profile::ClusterFacts;
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub(crate) const TASK: &str = "connecting to the federation's hub";
/// Two dead servers can be skipped within the hub's grace period.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
const FAILOVER_DELAY: Duration = Duration::from_millis(100);
/// Well within the day after which the hub may retire a token key.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a server that failed is not preferred, even if it leads.
const AVOID_PERIOD: Duration = Duration::from_secs(30);

pub(crate) struct Link<'a> {
    federation: &'a Federation,
    objects: &'a Objects,
    local: &'a LocalCluster,
    /// The server that the mirror uses. Each change makes it list again.
    endpoints: &'a watch::Sender<Option<Arc<Endpoint>>>,
    connection: Option<Connection>,
    /// An index into the connection's servers, modulo their number.
    server: usize,
    /// `None` after a failure, or when the server or the credentials change.
    endpoint: Option<Arc<Endpoint>>,
    failed_at: BTreeMap<String, Instant>,
    renewed_at: Option<Instant>,
    /// The result last written to [`LINK_STATUS`]: the server, or the error's status code, if any.
    recorded: Option<Result<String, Option<u16>>>,
}

impl<'a> Link<'a> {
    pub fn new(
        federation: &'a Federation,
        objects: &'a Objects,
        local: &'a LocalCluster,
        endpoints: &'a watch::Sender<Option<Arc<Endpoint>>>,
    ) -> Self {
        Self {
            federation,
            objects,
            local,
            endpoints,
            connection: None,
            server: 0,
            endpoint: None,
            failed_at: BTreeMap::new(),
            renewed_at: None,
            recorded: None,
        }
    }

    pub async fn run(mut self) -> Infallible {
        let mut failures = 0;
        loop {
            let result = self.send_heartbeat().await;
            failures = if result.is_ok() { 0 } else { failures + 1 };
            if result.is_err() {
                self.server += 1;
                self.endpoint = None;
                if failures < self.connection.as_ref().map_or(0, |connection| connection.servers.len()) {
                    sleep(FAILOVER_DELAY).await;
                    continue;
                }

                self.endpoints.send_if_modified(|endpoint| endpoint.take().is_some());
                self.connection = None;
            }

            self.record(result).await;
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// The hub issues its own credentials, so that it works after a restore with other addresses or keys.
    async fn load(&self) -> Result<Connection, HubError> {
        if self.local.is_hub {
            let issued = self.federation.issue_connection(&self.local.name).await;
            return issued.map_err(HubError::IssueCredentials);
        }
        let missing = || HubError::Status { code: 401, message: format!("the Secret {CONNECTION_SECRET} is missing") };
        stored_connection(&self.objects.api.store().view()).ok_or_else(missing)
    }

    /// Sends one heartbeat, and returns the server that accepted it.
    async fn send_heartbeat(&mut self) -> Result<String, HubError> {
        let connection = match self.connection.clone() {
            Some(connection) => connection,
            None => self.load().await?,
        };
        self.connection = Some(connection.clone());

        let server = connection.servers.get(self.server % connection.servers.len().max(1));
        let server = server.ok_or(HubError::NoServers)?;
        let endpoint = match self.endpoint.clone() {
            Some(endpoint) => endpoint,
            None => Arc::new(Endpoint::new(&connection, server)?),
        };

        let renew = self.renewed_at.is_none_or(|at| at.elapsed() >= RENEWAL_INTERVAL);
        let facts = ClusterFacts::read(&self.objects.api.store().view());
        let response = endpoint.call("heartbeat", &json!(Heartbeat { renew, facts }), HEARTBEAT_TIMEOUT).await;
        if response.is_err() {
            self.failed_at.insert(server.clone(), Instant::now());
        }
        let response: HeartbeatResponse = serde_json::from_value(response?)
            .map_err(|source| HubError::InvalidResponse { server: server.clone(), source })?;

        let updated = connection.updated(&response);
        if updated != connection && !self.local.is_hub {
            let stored = self.objects.apply(&secret(CONNECTION_SECRET, &updated)).await;
            stored.map_err(HubError::StoreCredentials)?;
        }

        if response.bearer.is_some() {
            self.renewed_at = Some(Instant::now());
        }

        self.failed_at.retain(|_, at| at.elapsed() < AVOID_PERIOD);
        let position = |url: &String| updated.servers.iter().position(|other| other == url);
        let leader = response.leader.as_ref().filter(|leader| !self.failed_at.contains_key(*leader));
        self.server = leader.and_then(position).or_else(|| position(server)).unwrap_or(0);

        // The server in use keeps serving the mirror until the next one has accepted a heartbeat.
        let endpoint = match updated == connection {
            true => endpoint,
            false => Arc::new(Endpoint::new(&updated, server)?),
        };
        if !self.endpoints.borrow().as_ref().is_some_and(|current| Arc::ptr_eq(current, &endpoint)) {
            self.endpoints.send_replace(Some(endpoint.clone()));
        }

        self.endpoint = (updated.servers.get(self.server) == Some(server)).then_some(endpoint);
        self.connection = Some(updated);
        Ok(server.clone())
    }

    /// Stores the outcome when it changes, so that every master can show it.
    async fn record(&mut self, result: Result<String, HubError>) {
        let summary = result.as_ref().cloned().map_err(HubError::code);
        if self.recorded.as_ref() == Some(&summary) {
            return;
        }

        let problem = result.as_ref().err().map(|error| match error.is_denied() {
            true => format!(
                "{error}; if this cluster was removed, run `raftsman federation leave`; otherwise join again with a token from `raftsman federation token {} --rejoin`",
                self.local.name
            ),
            false => error.to_string(),
        });

        match &problem {
            Some(error) => tracing::warn!(error = error.as_str(), "the hub is unavailable; running on without it"),
            None => tracing::info!("connected to the hub"),
        }
        self.federation.status.report(TASK, problem.clone());

        let data = json!({ "server": result.unwrap_or_default(), "problem": problem.unwrap_or_default() });
        if self.objects.apply(&config_map(LINK_STATUS, data)).await.is_ok() {
            self.recorded = Some(summary);
        }
    }
}
