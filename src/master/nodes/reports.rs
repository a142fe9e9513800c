//! Applies node reports (pod and node status, Events) through the API write path.

use crate::feed::POD_NODE;
use crate::mirrors::MirrorError;
use crate::{merge, registration};
use parking_lot::Mutex;
use raftsman_api::fencing::FENCED_VOLUMES_ANNOTATION;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::auth::node_uses_volume;
use raftsman_apiserver::write::{Api, Caller, DeleteOptions, Target, WriteOptions};
use raftsman_config::Role;
use raftsman_controllers::fencing::rules;
use raftsman_master_base::Identity;
use raftsman_pki::MASTERS_GROUP;
use raftsman_proto::v1::{Answer, EventReport, NodeReport, PodAdmission, PodGone, PodReport, VolumeReport};
use raftsman_reconciler::objects::{CONFIG_MAPS, NODES, PODS, SERVICES};
use raftsman_reconciler::{EventRecorder, EventSource, EventSpec, EventType, ObjectRef};
use raftsman_resources::kind::Subresource;
use raftsman_state::store::StoreError;
use raftsman_state::{Key, Meta, View};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Writes on behalf of one node.
#[derive(Clone)]
pub struct Reports {
    pub(crate) api: Arc<Api>,
    pub(crate) caller: Caller,
    pub(crate) node: String,
    pub(crate) recorder: Arc<EventRecorder>,
    /// The certificate of the node's stream.
    pub(crate) identity: Arc<Identity>,
    /// Reasons of the warnings that this stream has given.
    pub(crate) warned: Arc<Mutex<BTreeSet<&'static str>>>,
}

impl Reports {
    pub fn new(api: Arc<Api>, node: &str, recorder: Arc<EventRecorder>) -> Self {
        let caller = Caller::system(format!("system:node:{node}"), "kubelet");
        Self { api, caller, node: node.to_owned(), recorder, identity: Arc::default(), warned: Arc::default() }
    }

    /// Sets the stream's certificate. Admission trusts a host that is also a master with more labels.
    pub(crate) fn authenticated_as(mut self, identity: Identity, view: &View) -> Self {
        if identity.require_current(view, Role::Master).is_ok() {
            self.caller.user.groups.push(MASTERS_GROUP.to_owned());
        }
        Self { identity: Arc::new(identity), ..self }
    }

    pub fn node_name(&self) -> &str {
        &self.node
    }

    /// Applies a pod status report.
    pub async fn pod(&self, report: PodReport) -> Answer {
        let result = self.apply_pod_status(&report).await;
        to_response(report.sequence, result)
    }

    async fn apply_pod_status(&self, report: &PodReport) -> Result<(), ReportError> {
        let PodReport { namespace, name, .. } = report;
        let reported: Value = serde_json::from_slice(&report.status).map_err(|source| {
            ReportError::InvalidPodStatus { namespace: namespace.clone(), name: name.clone(), source }
        })?;
        if !reported.is_object() {
            return Err(ReportError::PodStatusNotAnObject { namespace: namespace.clone(), name: name.clone() });
        }

        let target = pod_target(namespace, name)?.with_subresource(Subresource::Status);
        let mut is_other_pod = false;
        let modified = self.api.modify_status(&self.caller, &target, |pod| {
            let merged =
                merge::pod_status(pod, &report.uid, &reported).filter(|_| pod["spec"]["nodeName"] == *self.node);
            is_other_pod = merged.is_none();
            merged.filter(|merged| merged["status"] != pod["status"])
        });
        modified.await?;

        if is_other_pod { Err(ReportError::Gone) } else { Ok(()) }
    }

    /// Confirms that a fenced pod belongs to this node. The grant is a write, so that it is ordered with all other
    /// writes.
    pub async fn admit(&self, admission: PodAdmission) -> Answer {
        let result = self.apply_admission(&admission).await;
        to_response(admission.sequence, result)
    }

    async fn apply_admission(&self, admission: &PodAdmission) -> Result<(), ReportError> {
        let target = pod_target(&admission.namespace, &admission.name)?.with_subresource(Subresource::Status);
        let mut is_other_pod = false;

        // A webhook that is down must not keep a pod frozen, and one that mutates must not undo the write.
        let caller = Caller { skips_admission: true, ..self.caller.clone() };
        let modified = self.api.modify(&caller, &target, |pod| {
            let own = pod["metadata"]["uid"] == *admission.uid && pod["spec"]["nodeName"] == *self.node;
            is_other_pod = !own;
            let admitted = own.then(|| merge::admitted(pod, &admission.promise, jiff::Timestamp::now()));
            admitted.filter(|admitted| admitted != pod)
        });
        modified.await?;

        if is_other_pod { Err(ReportError::Gone) } else { Ok(()) }
    }

    /// Removes a terminating pod that the node has fully cleaned up.
    pub async fn gone(&self, report: PodGone) -> Answer {
        let result = self.remove_pod(&report).await;
        to_response(report.sequence, result)
    }

    async fn remove_pod(&self, report: &PodGone) -> Result<(), ReportError> {
        let target = pod_target(&report.namespace, &report.name)?;

        // A node may remove only its own pods, and only those that are terminating.
        let key = Key::new(&PODS, &report.namespace, &report.name);
        let view = self.api.store().view();
        let is_on_node = |meta: &Meta| meta.index.iter().any(|(i, v)| &**i == POD_NODE && **v == *self.node);
        match view.get(&key) {
            Some(pod) if *pod.meta.uid != *report.uid || !is_on_node(&pod.meta) => return Err(ReportError::Gone),
            Some(pod) if !pod.meta.deleting => {
                let PodGone { namespace, name, .. } = report.clone();
                return Err(ReportError::PodNotDeleting { namespace, name });
            }
            _ => {}
        }

        match self.api.delete(&self.caller, &target, &DeleteOptions::immediate(&report.uid)).await {
            Ok(_) => Ok(()),
            Err(status) if status.reason == "Conflict" => Err(ReportError::Gone),
            Err(status) => Err(status.into()),
        }
    }

    /// Creates the Node object, or merges the report into the existing one.
    ///
    /// # Errors
    /// The report is malformed or the API rejects the write.
    pub async fn node(&self, report: &NodeReport) -> Result<(), Status> {
        let reported: Value = serde_json::from_slice(&report.json)
            .map_err(|e| Status::bad_request(format!("report of node {}: {e}", self.node)))?;
        let reported =
            merge::with_failover_rules(self.without_unreachable_witness(reported), rules(&self.api.store().view()));

        let target = target("", "nodes", "", &self.node)?;
        self.store_fenced_volumes(&target, &reported).await?;

        let options = WriteOptions::default();
        let permitted =
            |stored: Option<&Value>| registration::permitted(&self.caller.user, &self.node, &reported, stored);
        let mut rejected = Vec::new();
        let changed = self.api.modify(&self.caller, &target, |node| {
            let allowed;
            (allowed, rejected) = permitted(Some(node));
            let merged = merge::node_metadata(node, &allowed);
            (merged != *node).then_some(merged)
        });

        match changed.await {
            Err(status) if status.code == 404 => {
                let allowed;
                (allowed, rejected) = permitted(None);
                match self.api.create(&self.caller, &target.with_name(""), allowed, &options).await {
                    Err(status) if status.reason == "AlreadyExists" => {}
                    result => {
                        result?;
                    }
                }
            }
            result => {
                result?;
            }
        }
        self.warn_about_report(&reported, &rejected);

        let status = target.with_subresource(Subresource::Status);
        let changed = self.api.modify(&self.caller, &status, |node| {
            let merged = merge::node_status(node, &reported);
            (merged["status"] != node["status"]).then_some(merged)
        });
        changed.await.map(drop)
    }

    /// Stores the node's report on fenced volumes. Pods wait for it, so a webhook that is down must not block it.
    async fn store_fenced_volumes(&self, target: &Target, reported: &Value) -> Result<(), Status> {
        let value = reported["metadata"]["annotations"][FENCED_VOLUMES_ANNOTATION].as_str().unwrap_or_default();
        if value.is_empty() {
            return Ok(());
        }

        let caller = Caller { skips_admission: true, ..self.caller.clone() };
        let changed = self.api.modify(&caller, target, |node| {
            (node["metadata"]["annotations"][FENCED_VOLUMES_ANNOTATION] != *value).then(|| {
                let mut node = node.clone();
                node["metadata"]["annotations"][FENCED_VOLUMES_ANNOTATION] = value.into();
                node
            })
        });

        match changed.await {
            Err(status) if status.code == 404 => Ok(()),
            result => result.map(drop),
        }
    }

    /// A report about a volume. One that is neither on this node nor used by its pods counts as gone.
    pub(crate) async fn own_volume(&self, report: VolumeReport) -> Answer {
        let is_own = self.api.store().read().await.map(|view| node_uses_volume(&view, &self.node, &report.name));
        match is_own {
            Ok(true) => self.volume(report).await,
            Ok(false) => to_response(report.sequence, Err(ReportError::Gone)),
            Err(error) => to_response(report.sequence, Err(ReportError::Store(error))),
        }
    }

    /// Records an Event. Repeats are aggregated and excess Events are dropped.
    pub fn event(&self, report: EventReport) {
        let regarding: Regarding = match serde_json::from_slice(&report.regarding) {
            Ok(regarding) => regarding,
            Err(error) => return tracing::warn!(%error, "failed to parse an Event from the node"),
        };

        let (kind, resource) = match regarding.kind.as_str() {
            "ConfigMap" => ("ConfigMap", &*CONFIG_MAPS),
            "Node" => ("Node", &*NODES),
            "Service" => ("Service", &*SERVICES),
            _ => ("Pod", &*PODS),
        };
        let event = EventSpec {
            regarding: ObjectRef {
                key: Key::new(resource, &regarding.namespace, &regarding.name),
                api_version: "v1",
                kind,
                uid: regarding.uid.into(),
            },
            kind: if report.r#type == "Warning" { EventType::Warning } else { EventType::Normal },
            reason: report.reason.into(),
            message: report.message,
        };

        self.recorder.emit(&event, EventSource { component: "kubelet", host: Some(&self.node) });
    }
}

/// The fields of an `ObjectReference` that an Event keeps.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Regarding {
    kind: String,
    namespace: String,
    name: String,
    uid: String,
}

/// The reason a report was not applied. Except after `Gone`, the node retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReportError {
    #[error("the object is gone, or was replaced by another with the same name")]
    Gone,
    #[error(transparent)]
    Api(Status),
    #[error(transparent)]
    Store(StoreError),
    #[error("status of pod {namespace}/{name}: {source}")]
    InvalidPodStatus { namespace: String, name: String, source: serde_json::Error },
    #[error("status of pod {namespace}/{name}: not an object")]
    PodStatusNotAnObject { namespace: String, name: String },
    #[error("cannot remove pod {namespace}/{name}: it is not being deleted")]
    PodNotDeleting { namespace: String, name: String },
    #[error("mirror of pod {namespace}/{name}: {source}")]
    Mirror { namespace: String, name: String, source: MirrorError },
    #[error("drivers of node {node}: {source}")]
    InvalidDrivers { node: String, source: serde_json::Error },
    #[error("node {node} is not in the cluster yet")]
    NodeNotRegistered { node: String },
    #[error("persistentvolume {name}: {source}")]
    InvalidVolume { name: String, source: serde_json::Error },
}

impl From<Status> for ReportError {
    fn from(status: Status) -> Self {
        if status.code == 404 { Self::Gone } else { Self::Api(status) }
    }
}

pub(crate) fn to_response(sequence: u64, result: Result<(), ReportError>) -> Answer {
    match result {
        Ok(()) => Answer { sequence, error: String::new(), gone: false },
        Err(ReportError::Gone) => Answer { sequence, error: String::new(), gone: true },
        Err(error) => Answer { sequence, error: error.to_string(), gone: false },
    }
}

pub(crate) fn pod_target(namespace: &str, name: &str) -> Result<Target, ReportError> {
    Ok(target("", "pods", namespace, name)?)
}

pub(crate) fn target(group: &str, plural: &str, namespace: &str, name: &str) -> Result<Target, Status> {
    Target::named(group, "v1", plural, namespace, name)
        .ok_or_else(|| Status::internal(format!("{plural} are not served")))
}
