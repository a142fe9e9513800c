//! Reads pods together with the objects that own them, directly or indirectly.

use super::reference::Reference;
use anyhow::Context;
use k8s_openapi::api::core::v1::Pod;
use raftsman_apimachinery::selector::Selector;
use raftsman_cli::resources::{Catalog, escape};
use raftsman_client::connect::Cluster;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// The kinds that replace their pods when their template changes.
pub const ROLLING_KINDS: [&str; 3] = ["deployment", "statefulset", "daemonset"];

/// Beginnings of the names of images that keep data even without a volume.
const DATABASE_IMAGES: [&str; 9] =
    ["cassandra", "elasticsearch", "etcd", "mariadb", "mongo", "mysql", "postgres", "redis", "valkey"];

/// The elements of a JSON array; none if it is absent.
pub fn elements(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// A JSON string; empty if it is absent.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The status of an object's condition; empty if it is absent.
pub fn condition<'a>(object: &'a Value, name: &str) -> &'a str {
    let conditions = elements(&object["status"]["conditions"]);
    let condition = conditions.iter().find(|condition| text(&condition["type"]).eq_ignore_ascii_case(name));
    condition.map_or("", |condition| text(&condition["status"]))
}

/// Whether a pod or pod template has a volume that volume faults could apply to.
pub fn has_disk(pod: &Value) -> bool {
    elements(&pod["spec"]["volumes"]).iter().any(|volume| {
        let is_claim = volume["persistentVolumeClaim"].is_object() || volume["ephemeral"].is_object();
        is_claim || (volume["emptyDir"].is_object() && text(&volume["emptyDir"]["medium"]).is_empty())
    })
}

#[derive(Debug, Clone)]
pub struct OwnedPod {
    pub object: Value,
    /// Owner references, the nearest first.
    pub owners: Vec<Value>,
}

impl OwnedPod {
    pub fn namespace(&self) -> &str {
        text(&self.object["metadata"]["namespace"])
    }

    pub fn name(&self) -> &str {
        text(&self.object["metadata"]["name"])
    }

    pub fn uid(&self) -> &str {
        text(&self.object["metadata"]["uid"])
    }

    pub fn node(&self) -> &str {
        text(&self.object["spec"]["nodeName"])
    }

    pub fn qualified_name(&self) -> String {
        format!("{}/{}", self.namespace(), self.name())
    }

    pub fn path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods/{}", self.namespace(), self.name())
    }

    pub fn is_terminating(&self) -> bool {
        !self.object["metadata"]["deletionTimestamp"].is_null()
    }

    pub fn is_finished(&self) -> bool {
        raftsman_api::pod::is_terminal_phase(text(&self.object["status"]["phase"]))
    }

    pub fn is_running(&self) -> bool {
        self.object["status"]["phase"] == "Running" && !self.is_terminating()
    }

    pub fn is_ready(&self) -> bool {
        self.is_running() && condition(&self.object, "Ready") == "True"
    }

    /// Why the pod has no node, or why one of its containers does not run.
    pub fn waiting_reason(&self) -> Option<String> {
        let status = &self.object["status"];
        let scheduling = elements(&status["conditions"]).iter().filter(|entry| entry["type"] == "PodScheduled");
        let containers =
            elements(&status["initContainerStatuses"]).iter().chain(elements(&status["containerStatuses"]));

        let mut states = scheduling.chain(containers.map(|container| &container["state"]["waiting"]));
        let reason = states.find_map(|state| state["message"].as_str().or(state["reason"].as_str()))?;
        Some(format!("pod {}: {reason}", self.qualified_name()))
    }

    pub fn has_disk(&self) -> bool {
        has_disk(&self.object)
    }

    /// Whether a second replica might be a separate copy of the data. When in doubt, it might.
    pub fn may_hold_data(&self) -> bool {
        let spec = &self.object["spec"];
        let mounts_host = elements(&spec["volumes"]).iter().any(|volume| volume["hostPath"].is_object());
        let is_database = elements(&spec["containers"]).iter().any(|container| {
            let name = text(&container["image"]).rsplit('/').next().unwrap_or_default();
            DATABASE_IMAGES.iter().any(|database| name.starts_with(database))
        });

        self.has_disk() || mounts_host || is_database || self.workload().kind == "statefulset"
    }

    pub fn typed(&self) -> serde_json::Result<Pod> {
        raftsman_decode::decoded(self.object.to_string().as_bytes())
    }

    pub fn has_controller(&self) -> bool {
        elements(&self.object["metadata"]["ownerReferences"]).iter().any(|owner| owner["controller"] == true)
    }

    /// Whether the object with this UID is the pod or one of its owners.
    pub fn belongs_to(&self, uid: &str) -> bool {
        self.uid() == uid || self.owners.iter().any(|owner| text(&owner["uid"]) == uid)
    }

    /// The nearest owner that can roll out pods, otherwise the farthest owner, otherwise the pod.
    pub fn workload(&self) -> Reference {
        let kind = |owner: &Value| text(&owner["kind"]).to_lowercase();
        let rolling = self.owners.iter().find(|owner| ROLLING_KINDS.contains(&kind(owner).as_str()));
        let owner = rolling.or(self.owners.last());

        Reference {
            namespace: Some(self.namespace().to_owned()),
            kind: owner.map_or("pod".to_owned(), kind),
            name: owner.map_or(self.name(), |owner| text(&owner["name"])).to_owned(),
        }
    }
}

pub fn pods_path(namespace: Option<&str>) -> String {
    namespace.map_or("/api/v1/pods".to_owned(), |namespace| format!("/api/v1/namespaces/{}/pods", escape(namespace)))
}

pub struct Inventory {
    pub api: Cluster,
    catalog: Catalog,
    /// The namespace of references that name none.
    pub namespace: String,
    /// Cached owner references of owners, by UID.
    owners: Mutex<BTreeMap<String, Vec<Value>>>,
}

impl Inventory {
    pub async fn open(api: &Cluster, namespace: String) -> anyhow::Result<Self> {
        Ok(Self { api: api.clone(), catalog: Catalog::fetch(api).await?, namespace, owners: Mutex::default() })
    }

    pub fn path(&self, reference: &Reference) -> anyhow::Result<String> {
        let namespace = reference.namespace.as_deref().unwrap_or(&self.namespace);
        Ok(self.catalog.find(&reference.kind)?.object_path(namespace, &reference.name))
    }

    pub async fn read(&self, reference: &Reference) -> anyhow::Result<Value> {
        let path = self.path(reference)?;
        self.api.read(&path).await.with_context(|| reference.to_string())
    }

    /// The pods that have not finished, sorted by namespace and name.
    pub async fn pods(&self, namespace: Option<&str>) -> anyhow::Result<Vec<OwnedPod>> {
        let list = self.api.read(&pods_path(namespace)).await?;
        let mut pods = Vec::new();
        for object in elements(&list["items"]) {
            pods.push(self.with_owners(object.clone()).await?);
        }

        pods.retain(|pod| !pod.is_finished());
        pods.sort_by_key(OwnedPod::qualified_name);
        Ok(pods)
    }

    /// The pod itself, the pods that a Service selects, or the pods that an object owns.
    pub async fn pods_of(&self, reference: &Reference) -> anyhow::Result<Vec<OwnedPod>> {
        let object = self.read(reference).await?;
        let mut pods = self.pods(object["metadata"]["namespace"].as_str()).await?;

        if object["kind"] == "Service" {
            let selector = Selector::from_json(&object["spec"]["selector"])?;
            pods.retain(|pod| !selector.is_everything() && selector.matches_object(&pod.object));
        } else {
            pods.retain(|pod| pod.belongs_to(text(&object["metadata"]["uid"])));
        }
        Ok(pods)
    }

    pub async fn with_owners(&self, object: Value) -> anyhow::Result<OwnedPod> {
        let mut pending = elements(&object["metadata"]["ownerReferences"]).to_vec();
        let mut pod = OwnedPod { object, owners: Vec::new() };

        while let Some(owner) = pending.pop() {
            if !pod.belongs_to(text(&owner["uid"])) {
                pending.extend(self.owners_of(pod.namespace(), &owner).await?);
                pod.owners.push(owner);
            }
        }
        Ok(pod)
    }

    /// An object that is gone, or that the user may not read, has no known owners.
    async fn owners_of(&self, namespace: &str, reference: &Value) -> anyhow::Result<Vec<Value>> {
        let uid = text(&reference["uid"]);
        let cached = self.owners.lock().unwrap_or_else(PoisonError::into_inner).get(uid).cloned();
        if let Some(owners) = cached {
            return Ok(owners);
        }

        let Ok(resource) = self.catalog.find_by_kind(text(&reference["apiVersion"]), text(&reference["kind"])) else {
            return Ok(Vec::new());
        };
        let owners = match self.api.read(&resource.object_path(namespace, text(&reference["name"]))).await {
            Ok(object) if text(&object["metadata"]["uid"]) == uid => {
                elements(&object["metadata"]["ownerReferences"]).to_vec()
            }
            Err(error) if !matches!(error.code(), Some(403 | 404)) => return Err(error.into()),
            _ => Vec::new(),
        };

        self.owners.lock().unwrap_or_else(PoisonError::into_inner).insert(uid.to_owned(), owners.clone());
        Ok(owners)
    }
}

/// A ready pod of a Deployment, whose names are also their UIDs.
#[cfg(test)]
pub fn test_pod(deployment: &str, name: &str, node: &str) -> OwnedPod {
    let owner = serde_json::json!({ "kind": "Deployment", "name": deployment, "uid": deployment, "controller": true });
    let object = serde_json::json!({
        "metadata": {
            "namespace": "shop", "name": name, "uid": name, "labels": { "app": deployment }, "ownerReferences": [owner],
        },
        "spec": { "nodeName": node, "containers": [{ "name": "main" }] },
        "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] },
    });
    OwnedPod { object, owners: vec![owner] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_why_a_pod_waits() {
        let mut pod = test_pod("web", "a", "n1");
        assert_eq!(pod.waiting_reason(), None);

        pod.object["status"]["containerStatuses"] = json!([{ "state": { "waiting": { "reason": "ErrImagePull" } } }]);
        assert_eq!(pod.waiting_reason().unwrap(), "pod shop/a: ErrImagePull");

        pod.object["status"] = json!({ "conditions": [{ "type": "PodScheduled", "message": "Insufficient cpu" }] });
        assert_eq!(pod.waiting_reason().unwrap(), "pod shop/a: Insufficient cpu");
    }
}
