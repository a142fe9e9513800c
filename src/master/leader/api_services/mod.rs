//! API aggregation: APIService availability checks and the `extension-apiserver-authentication` ConfigMap.
//!
//! Mirrors Kubernetes'
//! `staging/src/k8s.io/kube-aggregator/pkg/controllers/status/remote/remote_available_controller.go` and
//! `pkg/controlplane/controller/clusterauthenticationtrust/cluster_authentication_trust_controller.go`.

mod local;

use crate::{ApiExecutor, metrics};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{meta, time};
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, check_api_services};
use raftsman_controllers::HeartbeatTable;
use raftsman_master_base::tables;
use raftsman_pki::HostCredentials;
use raftsman_reconciler::{Action, Clock as _, ExecuteError, Executor, SystemClock};
use raftsman_resources::kind::Subresource;
use raftsman_state::store::Members;
use raftsman_state::{Change, Key, Object, Resource, View};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub(super) const CONTROLLER: &str = "apiservice-status-available-controller";
pub(super) const API_SERVICES: &str = "apiregistration.k8s.io/apiservices";
const FAILED_CHECK_REASON: &str = "FailedDiscoveryCheck";
const SERVICES: &str = "services";
const ENDPOINT_SLICES: &str = "discovery.k8s.io/endpointslices";
/// APIServices, the CRDs that get one, and the resources that locate their servers.
const WATCHED: &[&str] = &[API_SERVICES, raftsman_resources::crd::CRDS, SERVICES, ENDPOINT_SLICES];
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
/// An APIService refuses requests while its check fails, so that is repeated sooner.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// Maintains the local APIServices, the `Available` condition of the others, and the ConfigMap that tells extension
/// servers which clients to trust.
pub struct ApiServices {
    pub api: Arc<Api>,
    pub nodes: Arc<NodeClients>,
    pub members: watch::Receiver<Arc<Members>>,
    /// For the CAs of client and master certificates.
    pub credentials: HostCredentials,
    pub executor: Arc<ApiExecutor>,
    /// This term's record of the quorum, and the clock that times it.
    pub heartbeats: Arc<HeartbeatTable>,
    pub clock: Arc<SystemClock>,
}

impl ApiServices {
    /// Runs until leadership ends.
    pub async fn run(self) {
        let mut credentials = self.credentials.subscribe();
        let mut members = self.members.clone();
        loop {
            // The checks of a partitioned leader fail, so they count only if it had a quorum throughout.
            while self.api.store().confirm_leadership().await.is_err() {
                tokio::time::sleep(MIN_SYNC_INTERVAL).await;
            }

            let started = self.clock.mono();
            let view = self.api.store().view();
            let pems = credentials.borrow_and_update().clone();
            let mut plan = Vec::from_iter(authentication_config_map(&view, &members.borrow_and_update(), &pems.ca));
            plan.extend(local::plan(&view, &self.api.kinds(&view)));

            let now = time::format_seconds(jiff::Timestamp::now());
            let checks = check_api_services(&self.api, &self.nodes).await;
            for (object, result) in &checks {
                plan.extend(availability_update(object, result.as_ref().err(), &now));
            }

            if !plan.is_empty() && !self.has_quorum_since(started).await {
                tokio::time::sleep(MIN_SYNC_INTERVAL).await;
                continue;
            }

            checks.iter().for_each(|(object, result)| record_check(object, result.is_ok()));
            for action in plan {
                match self.executor.execute(CONTROLLER, &action).await {
                    Ok(_) => {}
                    Err(ExecuteError::Rejected(error)) => {
                        tracing::warn!(%error, %action, "API aggregation write was rejected");
                    }
                    Err(error) => tracing::debug!(%error, %action, "API aggregation write failed"),
                }
            }

            let all_passed = checks.iter().all(|(_, result)| result.is_ok());
            let interval = if all_passed { RESYNC_INTERVAL } else { RETRY_INTERVAL };

            tokio::time::sleep(MIN_SYNC_INTERVAL).await;
            let servers: BTreeSet<Key> = checks.iter().map(|(object, _)| service_key(object)).collect();
            let is_relevant = move |change: &Change| affects_sync(change, &servers);
            let changed = tables::changed_where(&**self.api.store(), WATCHED, &view, is_relevant);
            drop(view);
            tokio::select! {
                () = changed => {}
                Ok(()) = members.changed() => {}
                Ok(()) = credentials.changed() => {}
                () = tokio::time::sleep(interval) => {}
            }
        }
    }

    async fn has_quorum_since(&self, started: Duration) -> bool {
        self.api.store().confirm_leadership().await.is_ok()
            && self.heartbeats.quorum_since(self.clock.mono()) <= started
    }
}

/// The Service that an aggregated APIService names.
fn service_key(api_service: &Object) -> Key {
    let json: Value = serde_json::from_slice(&api_service.json()).unwrap_or_default();
    Key::new(&Resource::from(SERVICES), json.text("spec.service.namespace"), json.text("spec.service.name"))
}

/// Whether a sync reads this change of a [`WATCHED`] resource. `servers` are the Services of the aggregated APIServices.
fn affects_sync(change: &Change, servers: &BTreeSet<Key>) -> bool {
    let key = change.key();

    match key.resource.as_str() {
        SERVICES => servers.contains(key),
        ENDPOINT_SLICES => {
            let slices = change.previous.iter().chain([&change.object]);
            let mut names = slices.filter_map(|slice| slice.meta.label("kubernetes.io/service-name"));
            names.any(|name| servers.contains(&Key::new(&Resource::from(SERVICES), key.namespace(), name)))
        }
        _ => true,
    }
}

/// Counts an outage if the check of an available APIService failed.
fn record_check(object: &Object, passed: bool) {
    let json: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
    let was_available = meta::condition(&json, "Available").is_some_and(|current| current.text("status") == "True");
    metrics::api_service_outages(object.key.name(), FAILED_CHECK_REASON).inc_by(u64::from(was_available && !passed));
}

/// The write that updates the `Available` condition; `None` if it is current.
fn availability_update(object: &Object, error: Option<&Status>, now: &str) -> Option<Action> {
    let mut json: Value = serde_json::from_slice(&object.json()).ok()?;
    let (status, reason, message) = match error {
        None => ("True", "Passed", "all checks passed".to_owned()),
        Some(error) => ("False", FAILED_CHECK_REASON, error.message.clone()),
    };

    let current = meta::condition(&json, "Available").map(|current| (current.text("status"), current.text("message")));
    if current == Some((status, &message)) {
        return None;
    }

    let available = json!({
        "type": "Available", "status": status, "reason": reason, "message": message, "lastTransitionTime": now,
    });
    json["status"]["conditions"] = raftsman_apimachinery::conditions::with(&json, [available]);
    let subresource = Some(Subresource::Status);
    Some(Action::Update { key: object.key.clone(), revision: object.revision, object: json, subresource })
}

/// The write to the ConfigMap with which extension servers authenticate masters as front proxies, under the name that
/// upstream's libraries read.
fn authentication_config_map(view: &View, members: &Members, ca: &str) -> Option<Action> {
    let key = Key::new(&Resource::from("configmaps"), "kube-system", "extension-apiserver-authentication");
    let masters: Vec<String> = members.all.iter().map(|member| format!("raftsman:master:{}", member.name)).collect();
    let list = |all: &[&str]| json!(all).to_string();
    let data = json!({
        "client-ca-file": ca,
        "requestheader-allowed-names": json!(masters).to_string(),
        "requestheader-client-ca-file": ca,
        "requestheader-extra-headers-prefix": list(&["X-Remote-Extra-"]),
        "requestheader-group-headers": list(&["X-Remote-Group"]),
        "requestheader-username-headers": list(&["X-Remote-User"]),
    });

    let Some(object) = view.get(&key) else {
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": data,
            "metadata": { "name": key.name(), "namespace": key.namespace() },
        });
        return Some(Action::Create { key, object });
    };

    let mut json: Value = serde_json::from_slice(&object.json()).ok()?;
    if json["data"] == data {
        return None;
    }

    json["data"] = data;
    Some(Action::Update { key, revision: object.revision, object: json, subresource: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;
    use raftsman_state::Body;
    use raftsman_state::store::MemberInfo;

    #[test]
    fn only_the_services_of_api_services_start_a_sync() {
        let mut cluster = Cluster::default();
        let api_service = json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": { "name": "v1.example.com" },
            "spec": { "service": { "namespace": "x", "name": "server" } },
        });
        let servers = BTreeSet::from([service_key(&cluster.put(api_service.clone()))]);

        let service = |namespace: &str, name: &str| {
            let metadata = json!({ "namespace": namespace, "name": name });
            json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata })
        };
        let slice = |namespace: &str, service: &str| {
            let labels = json!({ "kubernetes.io/service-name": service });
            let metadata = json!({ "namespace": namespace, "name": "slice", "labels": labels });
            json!({ "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata })
        };

        for (object, expected) in [
            (api_service, true),
            (service("x", "server"), true),
            (service("x", "web"), false),
            (service("y", "server"), false),
            (slice("y", "server"), false),
            (slice("x", "web"), false),
            (slice("x", "server"), true),
            // The slice leaves the server's Service.
            (slice("x", "web"), true),
        ] {
            let key = cluster.put(object).key.clone();
            let view = cluster.view();
            let change = view.changes_after(&key.resource, 0).unwrap().last().unwrap();
            assert_eq!(affects_sync(change, &servers), expected, "{key}");
        }
    }

    #[test]
    fn only_a_change_to_unavailable_is_an_outage() {
        let check = |status: &str, passed: bool| {
            let key = Key::new(&Resource::from(API_SERVICES), "", "v1.outages.example.com");
            let json = json!({ "status": { "conditions": [{ "type": "Available", "status": status }] } });
            record_check(&Object::new(key, Arc::default(), &Body::plain(json.to_string()), 1), passed);
            let text = metrics::render();
            text.lines().find(|line| line.contains("v1.outages.example.com")).unwrap().chars().last().unwrap()
        };
        let counts = [check("True", true), check("True", false), check("False", false), check("False", true)];
        assert_eq!(counts, ['0', '1', '1', '1']);
    }

    #[test]
    fn authentication_config_map_lists_the_masters() {
        let member = MemberInfo { id: 1, name: "m1".to_owned(), address: "10.0.0.1:7000".to_owned(), voter: true };
        let members = Members { all: vec![member] };
        let Some(Action::Create { key, object }) = authentication_config_map(&View::default(), &members, "PEM") else {
            unreachable!("the ConfigMap does not exist yet");
        };
        assert_eq!(object["data"]["requestheader-allowed-names"], r#"["raftsman:master:m1"]"#);
        assert_eq!(key.to_string(), "configmaps kube-system/extension-apiserver-authentication");
    }
}
