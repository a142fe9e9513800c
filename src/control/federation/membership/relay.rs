//! The hub's controller that validates ClusterReports and publishes them to all members as PeerReports.
//!
//! A PeerReport is withdrawn when its author withdraws it or is removed, never because the hub has lost an object.

use super::registration::{binding_key, cluster_of_namespace};
use super::reports::{PUBLISHED_AT_ANNOTATION, published_at};
use super::{
    CLUSTER_PROFILES, CLUSTER_REPORTS, Member, PEER_REPORTS, REGISTRATION_ANNOTATION, json_of, member, members,
    profile_key, report_spec,
};
use crate::model::{
    GROUP, NAMESPACE, NETWORK_REPORT, ReportSpec, ReportType, SHARED_NAMESPACE, VERSION, member_namespace,
};
use crate::network::InvalidNetwork;
use crate::services::ExportError;
use jiff::Timestamp;
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{meta, time};
use raftsman_reconciler::objects::NAMESPACES;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, Key, Object, View};
use serde_json::json;
use std::time::Duration;

/// How long a withdrawn PeerReport is kept at least. Members learn of a withdrawal only from the object itself.
const WITHDRAWN_RETENTION: Duration = Duration::from_secs(3600);
/// A report can become valid when that of another member changes.
const REVALIDATE_INTERVAL: Duration = Duration::from_secs(60);
const MAX_ERROR_CHARS: usize = 512;
const MAX_PEER_NAME_LEN: usize = 253;

/// Why the hub does not publish a report. The text goes to the report's `status.error`.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    #[error("unknown report type; upgrade the hub")]
    UnknownType,
    #[error("the name is too long")]
    NameTooLong,
    #[error("a Network report must be named {NETWORK_REPORT}")]
    NetworkReportName,
    #[error(transparent)]
    Network(#[from] InvalidNetwork),
    #[error(transparent)]
    Export(#[from] ExportError),
}

/// Checks a member's report, given with its name.
pub type Validate = fn(&View, &Member, &str, &ReportSpec) -> Result<(), ReportError>;

/// Its keys are those of the PeerReports.
pub struct ReportRelay(pub Validate);

fn peer_key(report: &Key) -> Option<Key> {
    let cluster = cluster_of_namespace(report.namespace())?;
    Some(Key::new(&PEER_REPORTS, SHARED_NAMESPACE, &format!("{cluster}.{}", report.name())))
}

fn changes_registration(change: &Change) -> bool {
    let registration =
        |profile: &Object| meta::annotation(&json_of(profile), REGISTRATION_ANNOTATION).map(str::to_owned);
    change.deleted || change.previous.as_deref().and_then(registration) != registration(&change.object)
}

/// Only a removal deletes the profile, the namespace and the binding. Without some of them, the hub has lost data.
fn was_removed(view: &View, cluster: &str) -> bool {
    let namespace = Key::new(&NAMESPACES, "", &member_namespace(cluster));
    let keys = [profile_key(cluster), namespace, binding_key(cluster)];
    keys.iter().all(|key| view.get(key).is_none_or(|object| object.meta.deleting))
}

impl Controller for ReportRelay {
    fn name(&self) -> &'static str {
        "federation-report-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *CLUSTER_REPORTS {
            return peer_key(key).into_iter().collect();
        }
        if key.resource == *PEER_REPORTS && key.namespace() == SHARED_NAMESPACE {
            return vec![key.clone()];
        }

        let is_profile = key.resource == *CLUSTER_PROFILES && key.namespace() == NAMESPACE;
        let cluster = if is_profile && changes_registration(change) {
            Some(key.name())
        } else {
            cluster_of_namespace(key.name()).filter(|name| key.resource == *NAMESPACES || *key == binding_key(name))
        };
        let Some(cluster) = cluster else { return Vec::new() };

        let prefix = format!("{cluster}.");
        self.all_keys(view).into_iter().filter(|peer| peer.name().starts_with(&prefix)).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let published = view.list(&PEER_REPORTS, Some(SHARED_NAMESPACE)).map(|peer| peer.key.clone());
        view.list(&CLUSTER_REPORTS, None).filter_map(|report| peer_key(&report.key)).chain(published).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((cluster, name)) = key.name().split_once('.') else { return plan };

        let source = view.get(&Key::new(&CLUSTER_REPORTS, &member_namespace(cluster), name)).map(|source| &**source);
        let published = view.get(key).map(|published| &**published);
        let is_withdrawn = source.or(published).is_some_and(|report| json_of(report).flag("spec.withdrawn"));
        if was_removed(view, cluster) {
            // The source goes with its namespace.
            return withdraw(view, key, None, published, now);
        }
        if is_withdrawn {
            return withdraw(view, key, source, published, now);
        }

        let (Some(member), Some(live)) = (member(view, cluster), source) else { return plan };
        let checked = match report_spec(live) {
            None => Err(ReportError::UnknownType),
            Some(_) if key.name().len() > MAX_PEER_NAME_LEN => Err(ReportError::NameTooLong),
            Some(spec) => {
                (self.0)(view, &member, name, &spec).map(|()| ReportSpec { cluster: cluster.to_owned(), ..spec })
            }
        };

        // An invalid report leaves the last valid one in effect.
        let error: Option<String> =
            checked.as_ref().err().map(|error| error.to_string().chars().take(MAX_ERROR_CHARS).collect());
        if error.is_some() {
            plan.requeue(REVALIDATE_INTERVAL);
        }
        if json_of(live).at("status.error").as_str() != error.as_deref() {
            plan.push(Action::merge_status(live, json!({ "status": { "error": error } })));
        }

        if let Ok(spec) = checked
            && published.and_then(report_spec).as_ref() != Some(&spec)
        {
            plan.push(publish(key, published, &spec, now));
        }

        plan
    }
}

fn publish(key: &Key, published: Option<&Object>, spec: &ReportSpec, now: &Now) -> Action {
    let previous = published.and_then(|published| published_at(&json_of(published)));
    let at = previous.map_or(now.time, |previous| previous.max(now.time));
    let annotations = json!({ PUBLISHED_AT_ANNOTATION: time::format_seconds(at) });

    let object = json!({
        "apiVersion": format!("{GROUP}/{VERSION}"),
        "kind": "PeerReport",
        "metadata": { "name": key.name(), "namespace": SHARED_NAMESPACE, "annotations": annotations },
        "spec": spec,
    });

    match published {
        Some(published) => Action::Update { key: key.clone(), revision: published.revision, object, subresource: None },
        None => Action::Create { key: key.clone(), object },
    }
}

/// Withdraws a PeerReport, and deletes it with its source once every member has had time to see that.
fn withdraw(view: &View, key: &Key, source: Option<&Object>, published: Option<&Object>, now: &Now) -> Plan {
    let mut plan = Plan::none();
    // Also without a PeerReport: members may have a copy that the hub has lost.
    let Some(report) = source.or(published) else { return plan };
    if key.name().len() > MAX_PEER_NAME_LEN {
        plan.push(Action::delete_if_unchanged(report));
        return plan;
    }

    let withdrawal = published.map(json_of).filter(|json| json.flag("spec.withdrawn"));
    let Some(since) = withdrawal.as_ref().and_then(published_at) else {
        let report_type = report_spec(published.unwrap_or(report)).map_or(ReportType::Export, |spec| spec.report_type);
        let cluster = key.name().split('.').next().unwrap_or_default().to_owned();
        let spec = ReportSpec { cluster, report_type, withdrawn: true, content: json!({}) };
        plan.push(publish(key, published, &spec, now));
        return plan;
    };

    let is_old = |at: Timestamp| now.since(at) >= WITHDRAWN_RETENTION;
    if is_old(since) && members(view).iter().all(|member| member.healthy && member.since.is_some_and(is_old)) {
        plan.push(Action::delete_if_unchanged(report));
    } else {
        plan.requeue(WITHDRAWN_RETENTION);
    }

    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::api::NewCluster;
    use crate::membership::{Registration, health, registration, report};
    use raftsman_reconciler::testing::Cluster;

    const RELAY: ReportRelay =
        ReportRelay(
            |_, _, _, spec| if spec.content.flag("valid") { Ok(()) } else { Err(ReportError::NetworkReportName) },
        );

    fn add_member(hub: &mut Cluster, name: &str, healthy: bool) {
        let cluster = NewCluster { name: name.to_owned(), ..NewCluster::default() };
        let mut profile = registration::profile(&cluster, &Registration::default());
        profile["status"] = json!({ "conditions": [health::condition(healthy, hub.time)] });
        hub.put(profile);
        for object in registration::member_objects(name) {
            hub.put(object);
        }
    }

    fn namespace_key(name: &str) -> Key {
        Key::new(&NAMESPACES, "", name)
    }

    /// Stores a report of `east` that claims to be from `west`, and runs the relay.
    fn send(hub: &mut Cluster, valid: bool) -> Key {
        let content = json!({ "valid": valid });
        let spec =
            ReportSpec { cluster: "west".to_owned(), report_type: ReportType::Network, withdrawn: false, content };
        let mut report = report("network", &spec);
        report["metadata"]["namespace"] = member_namespace("east").into();
        let key = hub.put(report).key.clone();
        hub.step(&RELAY, &published());
        key
    }

    fn published() -> Key {
        Key::new(&PEER_REPORTS, SHARED_NAMESPACE, "east.network")
    }

    #[test]
    fn publishes_only_valid_reports_and_under_their_author() {
        let mut hub = Cluster::default();
        send(&mut hub, true);
        assert!(hub.view().get(&published()).is_none(), "east is no member");
        add_member(&mut hub, "east", true);
        send(&mut hub, true);
        assert_eq!(hub.json(&published()).text("spec.cluster"), "east");
        let source = send(&mut hub, false);
        assert_eq!(hub.json(&source).text("status.error"), "a Network report must be named network");
        assert!(hub.json(&published()).flag("spec.content.valid"));
        assert!(hub.step(&RELAY, &published()).is_empty());
    }

    #[test]
    fn objects_that_the_hub_loses_withdraw_nothing() {
        let profile = profile_key("east");
        let namespace = namespace_key("raftsman-member-east");
        let binding = binding_key("east");
        for lost in [vec![], vec![&profile, &namespace], vec![&profile, &binding], vec![&namespace, &binding]] {
            let mut hub = Cluster::default();
            add_member(&mut hub, "east", true);
            let source = send(&mut hub, true);
            lost.iter().copied().chain([&source]).for_each(|key| hub.remove(key));
            assert!(hub.step(&RELAY, &published()).is_empty(), "{lost:?}");
        }
    }

    #[test]
    fn a_withdrawal_is_published_even_if_the_report_was_not() {
        let mut hub = Cluster::default();
        add_member(&mut hub, "east", true);
        let source = send(&mut hub, false);

        hub.edit(&source, |report| report["spec"]["withdrawn"] = true.into());
        hub.step(&RELAY, &published());
        assert!(hub.json(&published()).flag("spec.withdrawn"));

        hub.advance(WITHDRAWN_RETENTION.as_secs());
        for key in [source, published()] {
            hub.step(&RELAY, &published());
            assert!(hub.view().get(&key).is_none(), "{key}");
        }

        assert!(hub.step(&RELAY, &published()).is_empty());
    }

    #[test]
    fn a_leader_with_a_slow_clock_publishes_no_older_version() {
        let mut hub = Cluster::default();
        add_member(&mut hub, "east", true);
        let source = send(&mut hub, true);
        let first = published_at(&hub.json(&published())).unwrap();
        hub.time -= Duration::from_secs(60);
        hub.edit(&source, |report| report["spec"]["withdrawn"] = true.into());
        hub.step(&RELAY, &published());
        let withdrawn = hub.json(&published());
        assert_eq!((withdrawn.flag("spec.withdrawn"), published_at(&withdrawn)), (true, Some(first)));
    }

    #[test]
    fn withdrawal_is_kept_until_every_member_has_seen_it() {
        let mut hub = Cluster::default();
        add_member(&mut hub, "east", true);
        add_member(&mut hub, "west", false);
        send(&mut hub, true);

        hub.remove(&namespace_key("raftsman-member-east"));
        hub.remove(&binding_key("east"));
        hub.remove(&profile_key("east"));
        hub.step(&RELAY, &published());
        assert!(hub.json(&published()).flag("spec.withdrawn"));

        hub.advance(WITHDRAWN_RETENTION.as_secs());
        assert!(hub.step(&RELAY, &published()).is_empty());

        add_member(&mut hub, "west", true);
        assert!(hub.step(&RELAY, &published()).is_empty());

        hub.advance(WITHDRAWN_RETENTION.as_secs());
        hub.step(&RELAY, &published());
        assert!(hub.view().get(&published()).is_none());
    }
}
