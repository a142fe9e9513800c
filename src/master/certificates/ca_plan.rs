//! What each step of a CA rotation waits for, and what still depends on a previous CA. Pure.

use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_pki::{HOST_TRUST_ANNOTATION, HostTrust, LastConnection, Phase, Position};
use raftsman_state::{Key, Object, Resource, View};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";
/// The most names in a message.
const MAX_LISTED: usize = 10;
pub(super) const OLDER_VERSION: &str = "runs an older version";

/// A master's response to `Membership.CaStatus`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MasterReport {
    pub(super) trust: HostTrust,
    /// It has the key of its newest CA.
    pub(super) has_key: bool,
    /// By user name; only during a rotation.
    pub(super) clients: BTreeMap<String, LastConnection>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    pub name: String,
    pub is_master: bool,
    /// A master responds, or a node is ready.
    pub is_up: bool,
    /// Otherwise why it is not known.
    pub trust: Result<HostTrust, String>,
}

impl Host {
    pub fn from_node(node: &Object) -> Self {
        let json: Value = serde_json::from_slice(&node.json).unwrap_or_default();
        let trust = meta::annotation(&json, HOST_TRUST_ANNOTATION).and_then(|text| serde_json::from_str(text).ok());
        Self {
            name: node.key.name().to_owned(),
            is_master: false,
            is_up: meta::condition_is_true(&json, "Ready"),
            trust: trust.ok_or_else(|| OLDER_VERSION.to_owned()),
        }
    }

    /// Whether it has stored the bundle at `goal` or a later one, and a certificate from that bundle's first CA.
    pub fn has_reached(&self, goal: Position) -> bool {
        let is_renewed = |trust: &HostTrust| goal.phase == Phase::Added || trust.issuer >= goal.generation;
        self.trust.as_ref().is_ok_and(|trust| trust.bundle >= goal && is_renewed(trust))
    }

    /// Whether `--force` may leave it behind. A master that is up serves clients and may be needed for the quorum.
    pub fn can_be_skipped(&self) -> bool {
        !(self.is_master && self.is_up)
    }

    fn reason(&self) -> &str {
        match &self.trust {
            _ if !self.is_up && self.is_master => "unreachable",
            _ if !self.is_up => "not ready",
            Err(reason) => reason,
            Ok(_) => "see its log",
        }
    }
}

/// The hosts with the reasons why they lag. One that is both master and node appears once.
pub(super) fn describe(hosts: &[Host]) -> String {
    let reasons: BTreeMap<&str, &str> = hosts.iter().rev().map(|host| (host.name.as_str(), host.reason())).collect();
    list(&reasons.iter().map(|(name, reason)| format!("{name} ({reason})")).collect::<Vec<_>>())
}

pub(super) fn list(names: &[String]) -> String {
    let listed = names[..names.len().min(MAX_LISTED)].join(", ");
    match names.len().saturating_sub(MAX_LISTED) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// The namespaces whose pods do not get this CA certificate yet.
pub(super) fn namespaces_without(view: &View, ca: &str) -> Vec<String> {
    let (namespaces, config_maps) = (Resource::from("namespaces"), Resource::from("configmaps"));
    let is_outdated = |namespace: &&str| {
        view.get(&Key::new(&config_maps, namespace, ROOT_CA_CONFIG_MAP)).is_some_and(|config_map| {
            let json: Value = serde_json::from_slice(&config_map.json).unwrap_or_default();
            !json["data"]["ca.crt"].as_str().is_some_and(|text| text.contains(ca))
        })
    };
    let active = view.list(&namespaces, None).filter(|namespace| !namespace.meta.deleting);
    active.map(|namespace| namespace.key.name()).filter(is_outdated).map(str::to_owned).collect()
}

/// The pods that mount the CA, and have a container that has been running since before `since` (Unix seconds).
pub(super) fn pods_started_before(view: &View, since: i64) -> Vec<String> {
    let is_ca = |source: &Value| source["configMap"]["name"] == ROOT_CA_CONFIG_MAP;
    let mounts_ca = |volume: &Value| is_ca(volume) || volume.list("projected.sources").iter().any(is_ca);
    let is_older = |status: &Value| {
        status.text("state.running.startedAt").parse::<jiff::Timestamp>().is_ok_and(|at| at.as_second() < since)
    };
    let table = Resource::from("pods");
    let pods = view.list(&table, None).filter(|pod| {
        let json: Value = serde_json::from_slice(&pod.json).unwrap_or_default();
        let has_older = |field: &str| json["status"].list(field).iter().any(is_older);
        json.list("spec.volumes").iter().any(mounts_ca)
            && (has_older("containerStatuses") || has_older("initContainerStatuses"))
    });
    pods.map(|pod| format!("{}/{}", pod.key.namespace(), pod.key.name())).collect()
}

/// The users whose latest connection to any master had a certificate from a CA before `generation`.
pub(super) fn users_of_previous_cas<'a>(
    reports: impl IntoIterator<Item = &'a MasterReport>,
    generation: u32,
) -> Vec<String> {
    let mut connections: Vec<_> = reports.into_iter().flat_map(|report| &report.clients).collect();
    connections.sort_by_key(|(_, connection)| connection.at);
    let latest: BTreeMap<&String, &LastConnection> = connections.into_iter().collect();
    latest
        .into_iter()
        .filter(|(_, connection)| connection.issuer < generation)
        .map(|(user, _)| format!("{user:?}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::records;
    use raftsman_state::{State, Txn};
    use serde_json::json;

    fn at(generation: u32, phase: Phase) -> Position {
        Position { generation, phase }
    }

    fn view_of(objects: &[(&str, &str, &str, Value)]) -> View {
        let put = |(table, namespace, name, json): &(&str, &str, &str, Value)| {
            records::put(Key::new(&Resource::from(*table), namespace, name), json)
        };
        let mut state = State::default();
        state.apply(1, &Txn { ops: objects.iter().map(put).collect(), ..Txn::default() });
        state.view()
    }

    #[test]
    fn a_host_reaches_the_switch_only_with_a_new_certificate() {
        let reached = |bundle, issuer| {
            let trust = Ok(HostTrust { bundle, issuer });
            let host = Host { name: String::new(), is_master: false, is_up: true, trust };
            [Phase::Added, Phase::Switched, Phase::Complete].map(|phase| host.has_reached(at(2, phase)))
        };
        assert_eq!(reached(at(1, Phase::Complete), 1), [false, false, false]);
        assert_eq!(reached(at(2, Phase::Added), 1), [true, false, false]);
        assert_eq!(reached(at(2, Phase::Switched), 1), [true, false, false]);
        assert_eq!(reached(at(2, Phase::Switched), 2), [true, true, false]);
        assert_eq!(reached(at(2, Phase::Complete), 2), [true, true, true]);
    }

    #[test]
    fn nodes_are_named_with_the_reason() {
        let trust = json!(HostTrust { bundle: at(1, Phase::Complete), issuer: 1 }).to_string();
        let node = |annotations: Value, ready: &str| {
            let conditions = json!([{ "type": "Ready", "status": ready }]);
            json!({ "metadata": { "annotations": annotations }, "status": { "conditions": conditions } })
        };
        let view = view_of(&[
            ("nodes", "", "n1", node(json!({}), "True")),
            ("nodes", "", "n2", node(json!({ HOST_TRUST_ANNOTATION: trust }), "Unknown")),
            ("nodes", "", "n3", node(json!({ HOST_TRUST_ANNOTATION: trust }), "True")),
        ]);
        let hosts: Vec<Host> = view.list(&Resource::from("nodes"), None).map(|node| Host::from_node(node)).collect();
        assert_eq!(describe(&hosts), "n1 (runs an older version), n2 (not ready), n3 (see its log)");
        assert!(list(&vec!["n".to_owned(); 12]).ends_with("n and 2 more"));
    }

    #[test]
    fn only_running_pods_that_mount_the_ca_depend_on_it() {
        let pod = |config_map: &str, state: &str, second: u32| {
            let volumes = json!([{ "projected": { "sources": [{ "configMap": { "name": config_map } }] } }]);
            let state = json!({ state: { "startedAt": format!("1970-01-01T00:00:{second}Z") } });
            json!({ "spec": { "volumes": volumes }, "status": { "containerStatuses": [{ "state": state }] } })
        };
        let view = view_of(&[
            ("pods", "a", "old", pod(ROOT_CA_CONFIG_MAP, "running", 19)),
            ("pods", "a", "new", pod(ROOT_CA_CONFIG_MAP, "running", 20)),
            ("pods", "a", "ended", pod(ROOT_CA_CONFIG_MAP, "terminated", 19)),
            ("pods", "a", "without", pod("other", "running", 19)),
        ]);
        assert_eq!(pods_started_before(&view, 20), ["a/old"]);
    }

    #[test]
    fn a_namespace_lags_until_its_config_map_has_the_ca() {
        let view = view_of(&[
            ("namespaces", "", "a", json!({})),
            ("namespaces", "", "b", json!({})),
            ("configmaps", "a", ROOT_CA_CONFIG_MAP, json!({ "data": { "ca.crt": "old" } })),
            ("configmaps", "b", ROOT_CA_CONFIG_MAP, json!({ "data": { "ca.crt": "old new" } })),
        ]);
        assert_eq!(namespaces_without(&view, "new"), ["a"]);
    }

    #[test]
    fn the_latest_connection_of_a_user_counts() {
        let report = |clients: [(&str, u32, i64); 2]| MasterReport {
            trust: HostTrust { bundle: at(2, Phase::Added), issuer: 1 },
            has_key: true,
            clients: clients.map(|(user, issuer, at)| (user.to_owned(), LastConnection { issuer, at })).into(),
        };
        let reports = [report([("jane", 2, 20), ("joe", 1, 20)]), report([("jane", 1, 10), ("joe", 2, 10)])];
        assert_eq!(users_of_previous_cas(&reports, 2), ["\"joe\""]);
    }
}
