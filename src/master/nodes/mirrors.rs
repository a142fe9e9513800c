//! Mirror pods: the API objects that represent a node's static pods. Only the node decides whether these run.
//!
//! Mirrors Kubernetes' `pkg/kubelet/pod/mirror_client.go`.

use crate::reports::{ReportError, Reports, pod_target, to_response};
use raftsman_apimachinery::value::{At, remove, set};
use raftsman_apiserver::auth::MIRROR_ANNOTATION;
use raftsman_apiserver::write::{DeleteOptions, WriteOptions};
use raftsman_proto::v1::{Answer, PodMirror};
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};

/// Why a node's mirror pod is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MirrorError {
    #[error(transparent)]
    Invalid(serde_json::Error),
    #[error("another pod has this name; rename the pod in the manifest")]
    NameTaken,
    #[error("a node may create mirrors only for its own static pods")]
    NotOwn,
    #[error("node {node} is not registered yet")]
    NodeNotRegistered { node: String },
}

fn mirror_hash(pod: &Value) -> Option<&str> {
    pod.map("metadata.annotations")?.get(MIRROR_ANNOTATION)?.as_str()
}

impl Reports {
    /// Creates, replaces or deletes the mirror of a static pod.
    pub async fn mirror(&self, mirror: PodMirror) -> Answer {
        let result = self.sync_mirror(&mirror).await;
        to_response(mirror.sequence, result)
    }

    async fn sync_mirror(&self, mirror: &PodMirror) -> Result<(), ReportError> {
        let rejected =
            |source| ReportError::Mirror { namespace: mirror.namespace.clone(), name: mirror.name.clone(), source };
        let invalid = |error| rejected(MirrorError::Invalid(error));

        let desired: Option<Value> = match mirror.json.is_empty() {
            true => None,
            false => Some(serde_json::from_slice(&mirror.json).map_err(invalid)?),
        };

        let target = pod_target(&mirror.namespace, &mirror.name)?;
        let view = self.api.store().view();
        let existing = view.get(&Key::new(&Resource::from("pods"), &mirror.namespace, &mirror.name));
        if let Some(existing) = existing {
            let existing: Value = serde_json::from_slice(&existing.json()).map_err(invalid)?;
            let is_own_mirror = existing.text("spec.nodeName") == self.node && mirror_hash(&existing).is_some();
            if !is_own_mirror && desired.is_some() {
                return Err(rejected(MirrorError::NameTaken));
            }

            let same = desired.as_ref().is_some_and(|desired| mirror_hash(desired) == mirror_hash(&existing));
            if !is_own_mirror || (same && !existing.has("metadata.deletionTimestamp")) {
                return Ok(());
            }

            match self.api.delete(&self.caller, &target, &DeleteOptions::immediate(existing.text("metadata.uid"))).await
            {
                Err(status) if status.code != 404 => return Err(status.into()),
                _ => {}
            }
        }

        let Some(mut pod) = desired else { return Ok(()) };
        if mirror_hash(&pod).is_none() || pod.text("spec.nodeName") != self.node {
            return Err(rejected(MirrorError::NotOwn));
        }

        let Some(node) = view.get(&Key::new(&Resource::from("nodes"), "", &self.node)) else {
            return Err(rejected(MirrorError::NodeNotRegistered { node: self.node.clone() }));
        };
        // The mirror is garbage collected with its Node.
        let owner = json!([{
            "apiVersion": "v1", "kind": "Node", "name": self.node, "uid": node.meta.uid.to_string(), "controller": true,
        }]);
        set(&mut pod, "metadata.ownerReferences", owner);

        // The agent runs such a pod anyway, so it must stay visible.
        if !pod.list("spec.imagePullSecrets").is_empty() {
            remove(&mut pod, "spec.imagePullSecrets");
            let message = format!(
                "static pod {}/{} gets no imagePullSecrets; put the credentials under `registries` in the host's configuration",
                mirror.namespace, mirror.name
            );
            self.warn("PullSecretsIgnored", message);
        }

        self.api.create(&self.caller, &target.with_name(""), pod, &WriteOptions::default()).await?;
        Ok(())
    }
}
