//! What servers of further API groups need: whether they answer, and how they know that a master speaks to them.

use super::{ApiExecutor, local_services, tables};
use raftsman_api::kind::Subresource;
use raftsman_api::status::Status;
use raftsman_api::value::At;
use raftsman_api::{meta, time};
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, answering};
use raftsman_controllers::{Action, Executor};
use raftsman_state::{Key, Object, Resource, View};
use raftsman_store::border::Members;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub(super) const CONTROLLER: &str = "apiservice-status-available-controller";
pub(super) const API_SERVICES: &str = "apiregistration.k8s.io/apiservices";
/// API services, the kinds that have some, and what leads to their servers.
const LEADING_THERE: &[&str] =
    &[API_SERVICES, raftsman_api::custom::DEFINITIONS, "services", "discovery.k8s.io/endpointslices"];
/// Between two looks while nothing is written.
const EVERY: Duration = Duration::from_secs(10);
/// Between two looks in any case.
const REST: Duration = Duration::from_millis(500);

/// Keeps the masters' own API services, the condition `Available` of the others, and the ConfigMap that tells their servers whom to believe.
pub struct ApiServices {
    pub api: Arc<Api>,
    pub nodes: Arc<NodeClients>,
    pub members: watch::Receiver<Arc<Members>>,
    /// The authority that vouches for clients and masters (PEM).
    pub ca: String,
    pub executor: Arc<ApiExecutor>,
}

impl ApiServices {
    /// Ends with the duties.
    pub async fn run(self) {
        loop {
            let view = self.api.store().view();
            let mut plan = Vec::from_iter(introduce(&view, &self.members.borrow(), &self.ca));
            plan.extend(local_services::plan(&view, &self.api.kinds(&view)));
            let now = time::seconds(jiff::Timestamp::now());
            for (object, answered) in answering(&self.api, &self.nodes).await {
                plan.extend(tell(&object, answered.err().as_ref(), &now));
            }
            for action in plan {
                if let Err(error) = self.executor.execute(CONTROLLER, &action).await {
                    tracing::debug!(%error, %action, "not written");
                }
            }
            tokio::time::sleep(REST).await;
            let changed = tables::changed(&**self.api.store(), LEADING_THERE, &view);
            let _ = tokio::time::timeout(EVERY, changed).await;
        }
    }
}

/// The condition `Available` as it is to be; nothing if it is.
fn tell(object: &Object, error: Option<&Status>, now: &str) -> Option<Action> {
    let mut json: Value = serde_json::from_slice(&object.json).ok()?;
    let (status, reason, message) = match error {
        None => ("True", "Passed", "all checks passed".to_owned()),
        Some(error) => ("False", "FailedDiscoveryCheck", error.message.clone()),
    };
    let known = meta::condition(&json, "Available").map(|known| (known.text("status"), known.text("message")));
    if known == Some((status, &message)) {
        return None;
    }
    let available = json!({
        "type": "Available", "status": status, "reason": reason, "message": message, "lastTransitionTime": now,
    });
    json["status"]["conditions"] = raftsman_api::conditions::with(&json, [available]);
    let part = Some(Subresource::Status);
    Some(Action::Update { key: object.key.clone(), revision: object.revision, object: json, part })
}

/// The ConfigMap by which servers know masters that pass requests on, under the name that upstream's libraries read.
fn introduce(view: &View, members: &Members, ca: &str) -> Option<Action> {
    let key = Key::new(&Resource::from("configmaps"), "kube-system", "extension-apiserver-authentication");
    let masters: Vec<String> = members.all.iter().map(|one| format!("raftsman:master:{}", one.name)).collect();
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
    Some(Action::Update { key, revision: object.revision, object: json, part: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_store::border::MemberAt;

    #[test]
    fn servers_are_told_of_every_master_once() {
        let member = MemberAt { id: 1, name: "m1".to_owned(), address: "10.0.0.1:7000".to_owned(), voter: true };
        let members = Members { all: vec![member] };
        let Some(Action::Create { key, object }) = introduce(&View::default(), &members, "PEM") else {
            unreachable!("there is no such ConfigMap");
        };
        assert_eq!(object["data"]["requestheader-allowed-names"], r#"["raftsman:master:m1"]"#);
        assert_eq!(key.to_string(), "configmaps kube-system/extension-apiserver-authentication");
    }
}
