//! API aggregation: APIService availability checks and the `extension-apiserver-authentication` ConfigMap.

use super::{ApiExecutor, local_services, tables};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{meta, time};
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, check_api_services};
use raftsman_controller::{Action, Clock as _, Executor, SystemClock};
use raftsman_controllers::HeartbeatTable;
use raftsman_pki::HostCredentials;
use raftsman_registry::kind::Subresource;
use raftsman_state::store::Members;
use raftsman_state::{Key, Object, Resource, View};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub(super) const CONTROLLER: &str = "apiservice-status-available-controller";
pub(super) const API_SERVICES: &str = "apiregistration.k8s.io/apiservices";
/// APIServices, the CRDs that get one, and the resources that locate their servers.
const WATCHED: &[&str] = &[API_SERVICES, raftsman_registry::crd::CRDS, "services", "discovery.k8s.io/endpointslices"];
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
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
        loop {
            // The checks of a partitioned leader fail, so they count only if it had a quorum throughout.
            while self.api.store().confirm_leadership().await.is_err() {
                tokio::time::sleep(MIN_SYNC_INTERVAL).await;
            }
            let started = self.clock.mono();
            let view = self.api.store().view();
            let pems = credentials.borrow_and_update().clone();
            let mut plan = Vec::from_iter(authentication_config_map(&view, &self.members.borrow(), &pems.ca));
            plan.extend(local_services::plan(&view, &self.api.kinds(&view)));
            let now = time::format_seconds(jiff::Timestamp::now());
            for (object, result) in check_api_services(&self.api, &self.nodes).await {
                plan.extend(availability_update(&object, result.err().as_ref(), &now));
            }
            if !plan.is_empty() && !self.has_quorum_since(started).await {
                tokio::time::sleep(MIN_SYNC_INTERVAL).await;
                continue;
            }
            for action in plan {
                if let Err(error) = self.executor.execute(CONTROLLER, &action).await {
                    tracing::debug!(%error, %action, "API aggregation write failed");
                }
            }
            tokio::time::sleep(MIN_SYNC_INTERVAL).await;
            tokio::select! {
                () = tables::changed(&**self.api.store(), WATCHED, &view) => {}
                Ok(()) = credentials.changed() => {}
                () = tokio::time::sleep(RESYNC_INTERVAL) => {}
            }
        }
    }

    async fn has_quorum_since(&self, started: Duration) -> bool {
        self.api.store().confirm_leadership().await.is_ok()
            && self.heartbeats.quorum_since(self.clock.mono()) <= started
    }
}

/// The write that updates the `Available` condition; `None` if it is current.
fn availability_update(object: &Object, error: Option<&Status>, now: &str) -> Option<Action> {
    let mut json: Value = serde_json::from_slice(&object.json).ok()?;
    let (status, reason, message) = match error {
        None => ("True", "Passed", "all checks passed".to_owned()),
        Some(error) => ("False", "FailedDiscoveryCheck", error.message.clone()),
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
    let mut json: Value = serde_json::from_slice(&object.json).ok()?;
    if json["data"] == data {
        return None;
    }
    json["data"] = data;
    Some(Action::Update { key, revision: object.revision, object: json, subresource: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::store::MemberInfo;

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
