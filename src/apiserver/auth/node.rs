//! What nodes may: what the role `system:node` says, and of what others own only that which their own pods name.

use super::{Attributes, Authorizer, Decision, Rbac, UserInfo};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::rbac::v1::RoleRef;
use raftsman_api::kind::read;
use raftsman_api::{devices, references};
use raftsman_state::{Key, Object, Resource, View};
use std::sync::Arc;

const NODES: &str = "system:nodes";
const PREFIX: &str = "system:node:";

/// Upstream's node authorizer.
pub(super) struct Nodes(pub Arc<Rbac>);

/// The pods of a node.
fn pods<'a>(view: &'a View, node: &str) -> impl Iterator<Item = (&'a Arc<Object>, Arc<Pod>)> {
    let pods = view.by_index("pod-node", node);
    pods.filter_map(|object| Some((object, object.typed(read::<Pod>).ok()?)))
}

/// A pod of the node names the object.
fn named(view: &View, node: &str, asked: &Attributes) -> bool {
    let names = |pod: &Pod| {
        let Some(spec) = &pod.spec else { return false };
        match asked.resource.as_str() {
            "serviceaccounts" => spec.service_account_name.as_deref().unwrap_or("default") == asked.name,
            "resourceclaims" => devices::of_pod(pod).any(|(_, source)| source.claim() == Some(&asked.name)),
            resource => references::of_pod(spec).iter().any(|(own, name)| *own == resource && *name == asked.name),
        }
    };
    pods(view, node).any(|(object, pod)| object.key.namespace() == asked.namespace && names(&pod))
}

fn reads(asked: &Attributes) -> bool {
    matches!(asked.verb.as_str(), "get" | "list" | "watch")
}

/// The pod is one of the node's.
fn runs(view: &View, node: &str, asked: &Attributes) -> bool {
    let mut own = view.by_index("pod-node", node);
    own.any(|pod| pod.key.namespace() == asked.namespace && pod.key.name() == asked.name)
}

/// A claim of the node's pods is bound to the volume.
fn holds(view: &View, node: &str, volume: &str) -> bool {
    let claims = Resource::from("persistentvolumeclaims");
    pods(view, node).any(|(object, pod)| {
        let names = pod.spec.iter().flat_map(|spec| references::of_pod(spec));
        let mut bound = names.filter(|(resource, _)| *resource == claims.plural()).filter_map(|(_, name)| {
            let claim = view.get(&Key::new(&claims, object.key.namespace(), &name))?;
            claim.typed(read::<PersistentVolumeClaim>).ok()?.spec.as_ref()?.volume_name.clone()
        });
        bound.any(|name| name == volume)
    })
}

impl Authorizer for Nodes {
    fn decide(&self, view: &View, user: &UserInfo, asked: &Attributes) -> Decision {
        let Some(node) = user.name.strip_prefix(PREFIX).filter(|_| user.is_in(NODES)) else { return Decision::Unknown };
        let allowed = match (asked.group.as_str(), asked.resource.as_str()) {
            ("", "secrets" | "configmaps" | "persistentvolumeclaims" | "serviceaccounts")
            | ("resource.k8s.io", "resourceclaims") => {
                reads(asked) && !asked.name.is_empty() && named(view, node, asked)
            }
            // What nodes do beyond reading they do over their stream, which lets them have what is theirs.
            ("", "serviceaccounts/token") => false,
            ("", "pods") if asked.verb == "create" => false,
            ("resource.k8s.io", "resourceslices") => false,
            ("", "nodes" | "nodes/status") if !reads(asked) && asked.name != node => false,
            ("", "pods" | "pods/status" | "pods/eviction") if !reads(asked) && !runs(view, node, asked) => false,
            ("", "persistentvolumes") => asked.verb == "get" && holds(view, node, &asked.name),
            ("coordination.k8s.io", "leases") => {
                asked.namespace == "kube-node-lease"
                    && (asked.name == node || asked.name.is_empty() && asked.verb == "create")
            }
            ("storage.k8s.io", "csinodes") => asked.name == node || asked.name.is_empty() && asked.verb == "create",
            _ => {
                let role =
                    RoleRef { kind: "ClusterRole".to_owned(), name: "system:node".to_owned(), ..RoleRef::default() };
                let rules = self.0.role(view, &role, "");
                rules.is_some_and(|rules| rules.iter().any(|rule| rule.allows(asked)))
            }
        };
        // Whoever has bound a role to nodes may have given them more.
        if allowed { Decision::Allowed(String::new()) } else { Decision::Unknown }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::config::ApiConfig;
    use crate::write::{Api, Binding, Caller, Target, WriteOptions};
    use raftsman_store::memory::MemoryStore;
    use serde_json::json;

    #[tokio::test]
    async fn a_node_reads_the_secrets_of_its_own_pods_alone() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let caller = Caller { term: None, ..Caller::leader(0) };
        crate::bootstrap(&api, &caller).await.unwrap();
        let pods = Target::named("", "v1", "pods", "default", "").unwrap();
        let pod = json!({ "metadata": { "name": "p" }, "spec": {
            "containers": [{ "name": "c", "image": "i", "envFrom": [{ "secretRef": { "name": "mine" } }] }],
        } });
        api.create(&caller, &pods, pod, &WriteOptions::default()).await.unwrap();
        api.bind(&caller, "default", "p", &Binding::to("n1"), &WriteOptions::default()).await.unwrap();
        let view = api.store().view();
        let ask = |node: &str, verb: &str, name: &str| {
            let asked = Attributes {
                verb: verb.to_owned(),
                resource: "secrets".to_owned(),
                namespace: "default".to_owned(),
                name: name.to_owned(),
                ..Attributes::default()
            };
            api.access.authorize(&view, &UserInfo::named(format!("{PREFIX}{node}")), &asked).is_ok()
        };
        assert!(ask("n1", "get", "mine"));
        assert!(
            !ask("n1", "get", "other")
                && !ask("n2", "get", "mine")
                && !ask("n1", "list", "")
                && !ask("n1", "update", "mine")
        );
        let may = |node: &str, verb: &str, resource: &str, name: &str| {
            let text = str::to_owned;
            let (resource, name) = (text(resource), text(name));
            let asked =
                Attributes { verb: text(verb), resource, namespace: text("default"), name, ..Attributes::default() };
            api.access.authorize(&view, &UserInfo::named(format!("{PREFIX}{node}")), &asked).is_ok()
        };
        assert!(!may("n1", "create", "pods", "") && !may("n1", "create", "serviceaccounts/token", "default"));
        assert!(!may("n2", "patch", "pods/status", "p") && !may("n2", "patch", "nodes/status", "n1"));
    }
}
