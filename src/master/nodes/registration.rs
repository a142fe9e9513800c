//! Filters a node's self-report to the fields that it may set, and warns about what was dropped.
//!
//! Admission would otherwise reject the whole report, including the node's status, because of one label.

use crate::reports::Reports;
use raftsman_api::fencing::WITNESSES_IN_USE_ANNOTATION;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, copy};
use raftsman_apiserver::admission::node_may_set_label;
use raftsman_apiserver::auth::UserInfo;
use raftsman_reconciler::{EventSource, EventSpec, EventType, ObjectRef};
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};
use std::net::IpAddr;

/// The reported Node with only the fields and labels that `user` may write, and the keys of the labels that it may not.
/// `stored` is the Node as it exists; `None` at registration.
pub(crate) fn permitted(user: &UserInfo, name: &str, reported: &Value, stored: Option<&Value>) -> (Value, Vec<String>) {
    let mut node = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": name } });
    for field in ["metadata.annotations", "spec.taints", "spec.providerID", "status"] {
        copy(&mut node, reported, field);
    }

    let is_witness = |node: &Value| meta::annotation(node, WITNESSES_IN_USE_ANNOTATION).is_some();
    if stored.is_some_and(is_witness) && !is_witness(reported) && node["metadata"]["annotations"].is_object() {
        // `without_unreachable_witness` has dropped it from the report. The empty value removes it from the Node.
        node["metadata"]["annotations"][WITNESSES_IN_USE_ANNOTATION] = "".into();
    }

    let mut rejected = Vec::new();
    for (key, value) in meta::labels(reported) {
        let is_unchanged = stored.is_some_and(|stored| meta::label(stored, key) == Some(value));
        if is_unchanged || node_may_set_label(user, key, stored.is_none()) {
            node["metadata"]["labels"][key] = value.into();
        } else {
            rejected.push(key.to_owned());
        }
    }

    (node, rejected)
}

impl Reports {
    /// The reported address, if the node's certificate does not name it.
    fn uncertified_address(&self, reported: &Value) -> Option<IpAddr> {
        let internal = reported.list("status.addresses").iter().find(|address| address.text("type") == "InternalIP");
        let address = internal.and_then(|address| address.text("address").parse::<IpAddr>().ok());
        address.filter(|address| !self.identity.certificate.addresses.contains(address))
    }

    /// Prevents a node whose address cannot be verified from being chosen as a fencing witness.
    pub(crate) fn without_unreachable_witness(&self, mut reported: Value) -> Value {
        if self.uncertified_address(&reported).is_some()
            && let Some(annotations) = reported.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut)
        {
            annotations.remove(WITNESSES_IN_USE_ANNOTATION);
        }
        reported
    }

    /// Warns about dropped labels, and about an address that masters cannot verify.
    pub(crate) fn warn_about_report(&self, reported: &Value, rejected: &[String]) {
        if !rejected.is_empty() {
            let labels = rejected.join(", ");
            self.warn("LabelsRejected", format!("a node may not set {labels} on itself; use `kubectl label node`"));
        }
        if let Some(address) = self.uncertified_address(reported) {
            let node = &self.node;
            let message = format!(
                "the node's certificate does not name its address {address}, so logs, exec and port-forward fail; run `raftsman pki renew {node} --address {address}`"
            );
            self.warn("CertificateMismatch", message);
        }
    }

    /// Logs a warning and records it as an Event of the Node, once per stream and reason.
    pub(crate) fn warn(&self, reason: &'static str, message: String) {
        if !self.warned.lock().insert(reason) {
            return;
        }
        tracing::warn!("{message}");
        let key = Key::new(&Resource::from("nodes"), "", &self.node);
        let uid = self.api.store().view().get(&key).map(|node| node.meta.uid.clone()).unwrap_or_default();
        let regarding = ObjectRef { key, api_version: "v1", kind: "Node", uid };
        let event = EventSpec { regarding, kind: EventType::Warning, reason: reason.into(), message };
        self.recorder.emit(&event, EventSource { component: "kubelet", host: Some(&self.node) });
    }
}
