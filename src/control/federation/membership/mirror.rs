//! Plans the writes that bring one object of a member and its counterpart on the hub into agreement.
//!
//! An object that the hub lacks is never deleted for that reason: the hub may have been restored or emptied.

use super::reports::published_at;
use super::{CLUSTER_REPORTS, PEER_REPORTS, WORKS};
use crate::model::{GROUP, NAMESPACE, SHARED_NAMESPACE, VERSION, member_namespace};
use raftsman_apimachinery::value::{At, set};
use raftsman_state::Resource;
use serde_json::{Value, json};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Collection {
    Works,
    ClusterReports,
    PeerReports,
}

/// An object with a `resourceVersion` replaces that version, and one without is created.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    PutLocal(Value),
    /// Deletes this version of the member's object.
    DeleteLocal(Value),
    PutHub(Value),
    PutHubStatus(Value),
    /// Something that the member's administrator must be told.
    Warn(String),
}

impl Collection {
    pub fn resource(self) -> &'static Resource {
        match self {
            Self::Works => &WORKS,
            Self::ClusterReports => &CLUSTER_REPORTS,
            Self::PeerReports => &PEER_REPORTS,
        }
    }

    /// The collection's URL path on the hub.
    pub fn hub_path(self, cluster: &str) -> String {
        let namespace = if self == Self::PeerReports { SHARED_NAMESPACE.to_owned() } else { member_namespace(cluster) };
        format!("/apis/{GROUP}/{VERSION}/namespaces/{namespace}/{}", self.resource().plural())
    }

    pub fn plan(self, cluster: &str, local: Option<&Value>, hub: Option<&Value>) -> Vec<Step> {
        match self {
            Self::Works => plan_work(local, hub),
            Self::ClusterReports => plan_cluster_report(cluster, local, hub),
            Self::PeerReports => plan_peer_report(local, hub).into_iter().collect(),
        }
    }
}

fn is_withdrawn(object: &Value) -> bool {
    object.flag("spec.withdrawn")
}

/// `existing`, or a new object in `namespace`, with the spec, labels and annotations of `source`.
fn copy_of(source: &Value, existing: Option<&Value>, namespace: &str) -> Value {
    let mut copy = existing.cloned().unwrap_or_else(|| {
        let metadata = json!({ "name": source.text("metadata.name"), "namespace": namespace });
        json!({ "apiVersion": source["apiVersion"], "kind": source["kind"], "metadata": metadata })
    });
    set(&mut copy, "spec", source["spec"].clone());
    for field in ["metadata.labels", "metadata.annotations"] {
        if source.at(field) != copy.at(field) {
            set(&mut copy, field, source.map(field).cloned().unwrap_or_default());
        }
    }
    copy
}

fn plan_peer_report(local: Option<&Value>, hub: Option<&Value>) -> Option<Step> {
    let hub = hub?;
    // A restored hub has the report as it was, until its author sends it again.
    if let Some(local) = local.filter(|local| published_at(hub) < published_at(local)) {
        let warning = "the hub's version is older than this cluster's copy, as after a restore; ignoring it";
        return (local["spec"] != hub["spec"]).then(|| Step::Warn(warning.to_owned()));
    }
    if is_withdrawn(hub) {
        return local.cloned().map(Step::DeleteLocal);
    }
    let copy = copy_of(hub, local, NAMESPACE);
    (local != Some(&copy)).then_some(Step::PutLocal(copy))
}

fn plan_cluster_report(cluster: &str, local: Option<&Value>, hub: Option<&Value>) -> Vec<Step> {
    match (local, hub) {
        (Some(local), Some(hub)) if is_withdrawn(local) && is_withdrawn(hub) => vec![Step::DeleteLocal(local.clone())],
        (Some(local), Some(hub)) if local["spec"] == hub["spec"] => match hub.text("status.error") {
            "" => Vec::new(),
            error => vec![Step::Warn(format!("the hub rejected it: {error}"))],
        },
        (Some(local), hub) => vec![Step::PutHub(copy_of(local, hub, &member_namespace(cluster)))],
        // A restored hub has reports that their author has withdrawn since.
        (None, Some(hub)) if !is_withdrawn(hub) => {
            let mut withdrawn = hub.clone();
            set(&mut withdrawn, "spec.withdrawn", true);
            vec![Step::PutHub(withdrawn)]
        }
        (None, _) => Vec::new(),
    }
}

/// The applier decides what to do with a Work from an old backup.
fn plan_work(local: Option<&Value>, hub: Option<&Value>) -> Vec<Step> {
    let Some(hub) = hub else {
        let is_finished = |work: &&Value| is_withdrawn(work) && work.text("status.state") == "Removed";
        return local.filter(is_finished).cloned().map(Step::DeleteLocal).into_iter().collect();
    };

    let copy = copy_of(hub, local, NAMESPACE);
    let mut steps = Vec::new();
    if local != Some(&copy) {
        steps.push(Step::PutLocal(copy));
    }

    if let Some(status) = local.map(|local| &local["status"]).filter(|status| !status.is_null())
        && *status != hub["status"]
    {
        let mut updated = hub.clone();
        set(&mut updated, "status", status.clone());
        steps.push(Step::PutHubStatus(updated));
    }

    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::reports::PUBLISHED_AT_ANNOTATION;

    fn object(generation: u64, withdrawn: bool) -> Value {
        json!({
            "apiVersion": "federation.raftsman.io/v1alpha1",
            "kind": "Work",
            "metadata": {
                "name": "a", "namespace": "raftsman-member-east", "uid": "u", "resourceVersion": "7",
                "creationTimestamp": "2026-01-02T03:04:05Z", "generation": generation, "labels": { "app": "web" },
            },
            "spec": { "withdrawn": withdrawn },
        })
    }

    fn local_work(hub: &Value) -> Value {
        match &plan_work(None, Some(hub))[..] {
            [Step::PutLocal(copy)] => copy.clone(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn work_is_copied_down_and_its_status_up() {
        let hub = object(1, false);
        let mut local = local_work(&hub);
        assert_eq!((local.text("metadata.namespace"), local.text("metadata.labels.app")), (NAMESPACE, "web"));
        assert!(!local.has("metadata.uid") && !local.has("metadata.resourceVersion"));
        assert_eq!(plan_work(Some(&local), Some(&hub)), []);
        local["status"] = json!({ "state": "Ready" });
        let mut expected = hub.clone();
        expected["status"] = local["status"].clone();
        assert_eq!(plan_work(Some(&local), Some(&hub)), [Step::PutHubStatus(expected.clone())]);
        assert_eq!(plan_work(Some(&local), Some(&expected)), []);
    }

    #[test]
    fn emptied_hub_deletes_nothing() {
        let local = object(1, false);
        assert_eq!(plan_work(Some(&local), None), []);
        assert_eq!(plan_peer_report(Some(&local), None), None);
        assert!(matches!(&plan_cluster_report("east", Some(&local), None)[..], [Step::PutHub(_)]));
    }

    #[test]
    fn peer_report_from_an_old_backup_is_ignored() {
        let version = |minute: u8, withdrawn| {
            let mut report = object(1, withdrawn);
            report["spec"]["content"] = minute.into();
            report["metadata"]["annotations"] =
                json!({ PUBLISHED_AT_ANNOTATION: format!("2026-01-02T03:0{minute}:00Z") });
            report
        };

        let Some(Step::PutLocal(local)) = plan_peer_report(None, Some(&version(5, false))) else { panic!() };
        let plan = |hub| plan_peer_report(Some(&local), Some(&hub));
        assert!(matches!(
            [plan(version(4, true)), plan(version(4, false))],
            [Some(Step::Warn(_)), Some(Step::Warn(_))]
        ));
        assert_eq!(plan(version(5, false)), None);
        assert!(matches!(plan(version(6, false)), Some(Step::PutLocal(_))));
        assert!(matches!(plan(version(5, true)), Some(Step::DeleteLocal(_))));
    }

    #[test]
    fn withdrawn_work_is_kept_until_it_is_pruned() {
        let mut local = local_work(&object(2, true));
        assert_eq!(plan_work(Some(&local), None), []);
        local["status"] = json!({ "state": "Removed" });
        assert_eq!(plan_work(Some(&local), None), [Step::DeleteLocal(local.clone())]);
    }

    #[test]
    fn withdrawn_report_is_deleted_once_the_hub_has_the_withdrawal() {
        let live = object(1, false);
        let withdrawn = object(1, true);
        let plan = |local, hub| plan_cluster_report("east", local, hub);
        assert_eq!(plan(Some(&withdrawn), Some(&live)), [Step::PutHub(withdrawn.clone())]);
        assert_eq!(plan(Some(&withdrawn), Some(&withdrawn)), [Step::DeleteLocal(withdrawn.clone())]);
        assert_eq!(plan(None, Some(&withdrawn)), []);
        assert_eq!(plan(None, Some(&live)), [Step::PutHub(withdrawn.clone())]);
        assert_eq!(plan_peer_report(Some(&live), Some(&withdrawn)), Some(Step::DeleteLocal(live.clone())));
        assert_eq!(plan_peer_report(None, Some(&withdrawn)), None);
    }
}
