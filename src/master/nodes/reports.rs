//! Carries out what nodes report, through the one write path.

use crate::nodes::feed::POD_NODE;
use crate::nodes::{merge, registration};
use crate::pki::{Identity, MASTERS};
use parking_lot::Mutex;
use raftsman_api::config::Role;
use raftsman_api::kind::Subresource;
use raftsman_api::status::Status;
use raftsman_apiserver::auth::node_uses_volume;
use raftsman_apiserver::write::{Api, Caller, DeleteOptions, Target, WriteOptions};
use raftsman_controllers::{EventSource, EventType, Note, ObjectRef, Scribe};
use raftsman_proto::v1::{Answer, EventReport, NodeReport, PodAdmission, PodGone, PodReport, VolumeReport};
use raftsman_state::{Key, Meta, Resource, View};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Writes on behalf of one node.
#[derive(Clone)]
pub struct Reports {
    pub(super) api: Arc<Api>,
    pub(super) caller: Caller,
    pub(super) node: String,
    pub(super) scribe: Arc<Scribe>,
    /// The certificate of the node's stream.
    pub(super) identity: Arc<Identity>,
    /// Reasons of the warnings that this stream has given.
    pub(super) warned: Arc<Mutex<BTreeSet<&'static str>>>,
}

impl Reports {
    /// Reports of this node.
    pub fn new(api: Arc<Api>, node: &str, scribe: Arc<Scribe>) -> Self {
        let caller = Caller::system(format!("system:node:{node}"), "kubelet");
        Self { api, caller, node: node.to_owned(), scribe, identity: Arc::default(), warned: Arc::default() }
    }

    /// Sets the stream's certificate. Admission trusts a host that is also a master with more labels.
    pub(super) fn authenticated_as(mut self, identity: Identity, view: &View) -> Self {
        if identity.require_current(view, Role::Master).is_ok() {
            self.caller.user.groups.push(MASTERS.to_owned());
        }
        Self { identity: Arc::new(identity), ..self }
    }

    /// The node.
    pub fn node_name(&self) -> &str {
        &self.node
    }

    /// A pod's status.
    pub async fn pod(&self, report: PodReport) -> Answer {
        let result = self.pod_status(&report).await;
        answer(report.sequence, result)
    }

    async fn pod_status(&self, report: &PodReport) -> Result<(), Refusal> {
        let reported: Value = serde_json::from_slice(&report.status)
            .map_err(|e| Refusal::Other(format!("status of pod {}/{}: {e}", report.namespace, report.name)))?;
        if !reported.is_object() {
            return Err(Refusal::Other(format!("status of pod {}/{}: not an object", report.namespace, report.name)));
        }
        let target = pod_target(&report.namespace, &report.name)?.part(Subresource::Status);
        let mut other = false;
        let modified = self.api.modify(&self.caller, &target, |pod| {
            let merged =
                merge::pod_status(pod, &report.uid, &reported).filter(|_| pod["spec"]["nodeName"] == *self.node);
            other = merged.is_none();
            merged.filter(|merged| merged["status"] != pod["status"])
        });
        modified.await?;
        if other { Err(Refusal::Gone) } else { Ok(()) }
    }

    /// A leader's word that a fenced pod is its node's own: a write, so that it is ordered with every other one.
    pub async fn admit(&self, admission: PodAdmission) -> Answer {
        let result = self.admitted(&admission).await;
        answer(admission.sequence, result)
    }

    async fn admitted(&self, admission: &PodAdmission) -> Result<(), Refusal> {
        let target = pod_target(&admission.namespace, &admission.name)?.part(Subresource::Status);
        let mut other = false;
        // A webhook that is down must not keep a pod frozen, and one that mutates must not undo the write.
        let caller = Caller { skips_admission: true, ..self.caller.clone() };
        let modified = self.api.modify(&caller, &target, |pod| {
            let own = pod["metadata"]["uid"] == *admission.uid && pod["spec"]["nodeName"] == *self.node;
            other = !own;
            let admitted = own.then(|| merge::admitted(pod, &admission.promise, jiff::Timestamp::now()));
            admitted.filter(|admitted| admitted != pod)
        });
        modified.await?;
        if other { Err(Refusal::Gone) } else { Ok(()) }
    }

    /// A deleting pod of which nothing is left.
    pub async fn gone(&self, report: PodGone) -> Answer {
        let result = self.remove(&report).await;
        answer(report.sequence, result)
    }

    async fn remove(&self, report: &PodGone) -> Result<(), Refusal> {
        let target = pod_target(&report.namespace, &report.name)?;
        // A node ends its own pods only, and only those that are to end.
        let key = Key::new(&Resource::from("pods"), &report.namespace, &report.name);
        let view = self.api.store().view();
        let here = |meta: &Meta| meta.index.iter().any(|(i, v)| &**i == POD_NODE && **v == *self.node);
        match view.get(&key) {
            Some(pod) if *pod.meta.uid != *report.uid || !here(&pod.meta) => return Err(Refusal::Gone),
            Some(pod) if !pod.meta.deleting => {
                let name = format!("{}/{}", report.namespace, report.name);
                return Err(Refusal::Other(format!("pod {name} is not being deleted: it stays")));
            }
            _ => {}
        }
        match self.api.delete(&self.caller, &target, &DeleteOptions::now(&report.uid)).await {
            Ok(_) => Ok(()),
            Err(status) if status.reason == "Conflict" => Err(Refusal::Gone),
            Err(status) => Err(status.into()),
        }
    }

    /// The node's own object: made if absent, else merged.
    ///
    /// # Errors
    /// What the API refused.
    pub async fn node(&self, report: &NodeReport) -> Result<(), Status> {
        let reported: Value = serde_json::from_slice(&report.json)
            .map_err(|e| Status::bad_request(format!("report of node {}: {e}", self.node)))?;
        let reported = self.without_unreachable_witness(reported);
        let target = target("", "nodes", "", &self.node)?;
        let options = WriteOptions::default();
        let permitted =
            |stored: Option<&Value>| registration::permitted(&self.caller.user, &self.node, &reported, stored);
        let mut rejected = Vec::new();
        let changed = self.api.modify(&self.caller, &target, |node| {
            let own;
            (own, rejected) = permitted(Some(node));
            let merged = merge::node_metadata(node, &own);
            (merged != *node).then_some(merged)
        });
        match changed.await {
            Err(status) if status.code == 404 => {
                let own;
                (own, rejected) = permitted(None);
                match self.api.create(&self.caller, &target.named_as(""), own, &options).await {
                    Err(status) if status.reason == "AlreadyExists" => {}
                    result => drop(result?),
                }
            }
            result => drop(result?),
        }
        self.warn_of_mistakes(&reported, &rejected);
        let status = target.part(Subresource::Status);
        let changed = self.api.modify(&self.caller, &status, |node| {
            let merged = merge::node_status(node, &reported);
            (merged["status"] != node["status"]).then_some(merged)
        });
        changed.await.map(drop)
    }

    /// A report about a volume. One that is neither on this node nor used by its pods counts as gone.
    pub(super) async fn own_volume(&self, report: VolumeReport) -> Answer {
        let is_own = self.api.store().read().await.map(|view| node_uses_volume(&view, &self.node, &report.name));
        match is_own {
            Ok(true) => self.volume(report).await,
            Ok(false) => answer(report.sequence, Err(Refusal::Gone)),
            Err(error) => answer(report.sequence, Err(Refusal::Other(error.to_string()))),
        }
    }

    /// An Event, counted if it is a repeated one, and left out if there are too many.
    pub fn event(&self, report: EventReport) {
        let regarding: Value = match serde_json::from_slice(&report.regarding) {
            Ok(value) => value,
            Err(error) => return tracing::warn!(node = self.node, %error, "an Event that cannot be read"),
        };
        let text = |field: &str| regarding[field].as_str().unwrap_or_default().to_owned();
        let (api_version, resource) = match text("kind").as_str() {
            "Node" => ("v1", "nodes"),
            _ => ("v1", "pods"),
        };
        let note = Note {
            regarding: ObjectRef {
                key: Key::new(&Resource::from(resource), &text("namespace"), &text("name")),
                api_version,
                kind: if resource == "nodes" { "Node" } else { "Pod" },
                uid: text("uid").into(),
            },
            kind: if report.r#type == "Warning" { EventType::Warning } else { EventType::Normal },
            reason: report.reason.into(),
            message: report.message,
        };
        self.scribe.tell(&note, EventSource { component: "kubelet", host: Some(&self.node) });
    }
}

/// Why a report was not carried out.
pub(super) enum Refusal {
    /// The pod is gone, or is another one by that name.
    Gone,
    /// Anything else: the node tries again.
    Other(String),
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        if status.code == 404 { Self::Gone } else { Self::Other(status.message) }
    }
}

pub(super) fn answer(sequence: u64, result: Result<(), Refusal>) -> Answer {
    match result {
        Ok(()) => Answer { sequence, error: String::new(), gone: false },
        Err(Refusal::Gone) => Answer { sequence, error: String::new(), gone: true },
        Err(Refusal::Other(error)) => Answer { sequence, error, gone: false },
    }
}

pub(super) fn pod_target(namespace: &str, name: &str) -> Result<Target, Refusal> {
    Ok(target("", "pods", namespace, name)?)
}

pub(super) fn target(group: &str, plural: &str, namespace: &str, name: &str) -> Result<Target, Status> {
    Target::named(group, "v1", plural, namespace, name)
        .ok_or_else(|| Status::internal(format!("{plural} are not served")))
}
