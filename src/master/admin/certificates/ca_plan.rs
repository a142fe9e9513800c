//! The preconditions of each CA rotation step, and the remaining dependents of a previous CA. Pure.

use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_pki::{HOST_TRUST_ANNOTATION, HostTrust, Phase, Position, UserConnections};
use raftsman_state::store::Members;
use raftsman_state::{Key, Object, Resource, View};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";
/// The most names in a message.
const MAX_LISTED: usize = 10;
const RECENT_USE_MS: i64 = 3_600_000;

/// A master's response to `Membership.CaStatus`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MasterReport {
    pub(super) trust: HostTrust,
    /// It has the key of its newest CA.
    pub(super) has_key: bool,
    /// Only during a rotation.
    pub(super) clients: UserConnections,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    pub name: String,
    pub is_master: bool,
    /// A master responds, or a node is ready.
    pub is_up: bool,
    pub trust: Result<HostTrust, UnknownTrust>,
}

/// Why it is not known which CAs a host trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum UnknownTrust {
    /// The Node has no valid report.
    NotReported,
    LacksKey,
    /// The request for a master's report failed.
    RequestFailed {
        message: String,
    },
}

impl Host {
    pub fn from_node(node: &Object) -> Self {
        let json: Value = serde_json::from_slice(&node.json()).unwrap_or_default();
        let trust = meta::annotation(&json, HOST_TRUST_ANNOTATION).and_then(|text| serde_json::from_str(text).ok());
        Self {
            name: node.key.name().to_owned(),
            is_master: false,
            is_up: meta::condition_is_true(&json, "Ready"),
            trust: trust.ok_or(UnknownTrust::NotReported),
        }
    }

    /// Whether it has stored the bundle at `goal` or a later one, and a certificate from that bundle's first CA.
    pub fn has_reached(&self, goal: Position) -> bool {
        let is_renewed = |trust: &HostTrust| goal.phase == Phase::Added || trust.issuer >= goal.generation;
        self.trust.as_ref().is_ok_and(|trust| trust.bundle >= goal && is_renewed(trust))
    }

    /// Whether it can take part in a rotation, as far as is known.
    pub fn is_ready_to_rotate(&self) -> bool {
        self.is_up && self.trust != Err(UnknownTrust::NotReported)
    }

    fn reason(&self) -> &str {
        match &self.trust {
            _ if !self.is_up && self.is_master => "unreachable",
            _ if !self.is_up => "not ready",
            Err(UnknownTrust::NotReported) => "has not reported its CAs",
            Err(UnknownTrust::LacksKey) => "lacks the CA's key",
            Err(UnknownTrust::RequestFailed { message }) => message,
            Ok(_) => "see its log",
        }
    }
}

/// The hosts with the reasons why they are not done. One that is both master and node appears once.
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
    let namespaces = Resource::from("namespaces");
    let config_maps = Resource::from("configmaps");
    let is_outdated = |namespace: &&str| {
        view.get(&Key::new(&config_maps, namespace, ROOT_CA_CONFIG_MAP)).is_some_and(|config_map| {
            let json: Value = serde_json::from_slice(&config_map.json()).unwrap_or_default();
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
        let json: Value = serde_json::from_slice(&pod.json()).unwrap_or_default();
        let has_older = |field: &str| json["status"].list(field).iter().any(is_older);
        json.list("spec.volumes").iter().any(mounts_ca)
            && (has_older("containerStatuses") || has_older("initContainerStatuses"))
    });

    pods.map(|pod| format!("{}/{}", pod.key.namespace(), pod.key.name())).collect()
}

/// The users who still need a CA before `generation` at `now` (Unix milliseconds): they have connected only with its
/// certificates, or recently did so again. Many administrators share one name, so a new certificate does not show that
/// the previous ones are unused.
pub(super) fn users_of_previous_cas(reports: &[MasterReport], generation: u32, now: i64) -> Vec<String> {
    let users: BTreeSet<&String> = reports.iter().flat_map(|report| report.clients.keys()).collect();
    let depends = |user: &&String| {
        let all = || reports.iter().filter_map(|report| report.clients.get(*user)).flatten();
        let last_old = all().filter(|(issuer, _)| **issuer < generation).map(|(_, times)| times.last).max();
        let first_new = all().filter(|(issuer, _)| **issuer >= generation).map(|(_, times)| times.first).min();
        last_old.is_some_and(|old| first_new.is_none_or(|new| old > new && now - old < RECENT_USE_MS))
    };
    users.into_iter().filter(depends).map(|user| format!("{user:?}")).collect()
}

/// Whether the voters outside `skipped` are a majority.
pub(super) fn keeps_quorum(members: &Members, skipped: &[Host]) -> bool {
    let voters = || members.all.iter().filter(|member| member.voter);
    let lost = voters().filter(|voter| skipped.iter().any(|host| host.is_master && host.name == voter.name));
    2 * lost.count() < voters().count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::records;
    use raftsman_pki::ConnectionTimes;
    use raftsman_state::store::MemberInfo;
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

        assert_eq!(describe(&hosts), "n1 (has not reported its CAs), n2 (not ready), n3 (see its log)");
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
    fn a_user_depends_on_a_previous_ca_until_a_new_certificate_has_replaced_it() {
        let report = |issuer: u32, at_ms: i64| MasterReport {
            trust: HostTrust { bundle: at(2, Phase::Added), issuer: 1 },
            has_key: true,
            clients: [("jane".to_owned(), [(issuer, ConnectionTimes { first: at_ms, last: at_ms })].into())].into(),
        };
        let depends = |reports: &[MasterReport], now| !users_of_previous_cas(reports, 2, now).is_empty();
        assert!(depends(&[report(1, 10)], 10 * RECENT_USE_MS));
        assert!(!depends(&[report(1, 10), report(2, 20)], 30));
        let shared = [report(2, 10), report(1, 20), report(2, 30)];
        assert!(depends(&shared, 40) && !depends(&shared, 20 + RECENT_USE_MS));
    }

    #[test]
    fn a_majority_of_the_voters_must_switch() {
        let member = |id: u64| MemberInfo { id, name: format!("m{id}"), address: String::new(), voter: id <= 3 };
        let members = Members { all: (1..=4).map(member).collect() };
        let off = |name: &str| Host {
            name: name.to_owned(),
            is_master: true,
            is_up: false,
            trust: Err(UnknownTrust::RequestFailed { message: String::new() }),
        };
        assert!(keeps_quorum(&members, &[off("m1"), off("m4")]));
        assert!(!keeps_quorum(&members, &[off("m1"), off("m2")]));
    }
}
