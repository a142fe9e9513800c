//! Mirrors of pods that a node has from its own machine: how the API shows them. Only the node decides whether they run.

use crate::nodes::reports::{Refusal, Reports, answer, pod_target};
use raftsman_api::value::{At, remove, set};
use raftsman_apiserver::auth::MIRROR_ANNOTATION;
use raftsman_apiserver::write::{DeleteOptions, WriteOptions};
use raftsman_proto::v1::{Answer, PodMirror};
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};

fn manifest(pod: &Value) -> Option<&str> {
    pod.map("metadata.annotations")?.get(MIRROR_ANNOTATION)?.as_str()
}

impl Reports {
    /// What the API is to show of a pod of the node's own.
    pub async fn mirror(&self, mirror: PodMirror) -> Answer {
        let result = self.mirrored(&mirror).await;
        answer(mirror.sequence, result)
    }

    async fn mirrored(&self, mirror: &PodMirror) -> Result<(), Refusal> {
        let about = format!("mirror of pod {}/{}", mirror.namespace, mirror.name);
        let unread = |error: serde_json::Error| Refusal::Other(format!("{about}: {error}"));
        let wanted: Option<Value> = match mirror.json.is_empty() {
            true => None,
            false => Some(serde_json::from_slice(&mirror.json).map_err(unread)?),
        };
        let target = pod_target(&mirror.namespace, &mirror.name)?;
        let view = self.api.store().view();
        let held = view.get(&Key::new(&Resource::from("pods"), &mirror.namespace, &mirror.name));
        if let Some(held) = held {
            let held: Value = serde_json::from_slice(&held.json).map_err(unread)?;
            let own = held.text("spec.nodeName") == self.node && manifest(&held).is_some();
            if !own && wanted.is_some() {
                return Err(Refusal::Other(format!("{about}: another pod has this name, rename the manifest's")));
            }
            let same = wanted.as_ref().is_some_and(|wanted| manifest(wanted) == manifest(&held));
            if !own || (same && !held.has("metadata.deletionTimestamp")) {
                return Ok(());
            }
            match self.api.delete(&self.caller, &target, &DeleteOptions::now(held.text("metadata.uid"))).await {
                Err(status) if status.code != 404 => return Err(status.into()),
                _ => {}
            }
        }
        let Some(mut pod) = wanted else { return Ok(()) };
        if manifest(&pod).is_none() || pod.text("spec.nodeName") != self.node {
            return Err(Refusal::Other(format!("{about}: a node makes mirrors of its own pods only")));
        }
        let Some(node) = view.get(&Key::new(&Resource::from("nodes"), "", &self.node)) else {
            return Err(Refusal::Other(format!("{about}: node {} is not registered yet", self.node)));
        };
        // With its node it goes too.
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
        self.api.create(&self.caller, &target.named_as(""), pod, &WriteOptions::default()).await?;
        Ok(())
    }
}
