//! The node authorizer: a node may access its own objects and those that its pods reference.
//!
//! Checks that depend on a request's body are left to the `NodeRestriction` admission plugin.
//!
//! Mirrors Kubernetes' `plugin/pkg/auth/authorizer/node/node_authorizer.go`.

use super::{Attributes, Authorizer, Decision, Rbac, UserInfo};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::rbac::v1::RoleRef;
use raftsman_api::volumes::VOLUME_NODE_INDEX;
use raftsman_api::{devices, references};
use raftsman_apimachinery::value::At;
use raftsman_decode::decoded;
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;
use std::sync::Arc;

const NODE_USER_PREFIX: &str = "system:node:";
const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";
/// The namespace of the nodes' Leases.
pub(crate) const LEASE_NAMESPACE: &str = "kube-node-lease";
/// Annotation of a mirror pod: the API's copy of a pod that a node runs from its own manifest.
pub const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// The node name of a user, if the user is a node.
pub(crate) fn node_name(user: &UserInfo) -> Option<&str> {
    user.name.strip_prefix(NODE_USER_PREFIX).filter(|_| user.is_in_group(raftsman_pki::NODES_GROUP))
}

/// Whether a node wrote this pod itself. What such a pod references gives the node no access.
pub fn is_mirror_pod(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MIRROR_ANNOTATION))
}

/// Whether a PersistentVolume lives on the node or is bound to a claim of one of its pods.
pub fn node_uses_volume(view: &View, node: &str, volume: &str) -> bool {
    let mut local = view.by_index(VOLUME_NODE_INDEX, node);
    local.any(|object| object.key.resource.plural() == VOLUMES && object.key.name() == volume)
        || mounted_volumes(view, node).any(|object| object.key.name() == volume)
}

/// Whether the request lists only the node's own objects, by the field selector `spec.nodeName=NODE`.
pub(super) fn selects_own_objects(user: &UserInfo, attributes: &Attributes, field_selector: &str) -> bool {
    let Some(node) = node_name(user).filter(|node| !node.is_empty()) else { return false };

    let selectable = matches!(
        (attributes.group.as_str(), attributes.resource.as_str(), attributes.verb.as_str()),
        ("", "pods", "list" | "watch")
            | ("certificates.k8s.io", "podcertificaterequests", "list" | "watch")
            | ("resource.k8s.io", "resourceslices", "list" | "watch" | "deletecollection")
    );
    let is_own = |term: &str| {
        term.strip_prefix("spec.nodeName=").is_some_and(|value| value.strip_prefix('=').unwrap_or(value) == node)
    };

    // An escaped comma would make the term a part of another term's value.
    selectable && !field_selector.contains('\\') && field_selector.split(',').any(is_own)
}

/// The node's pods, without mirror pods.
fn pods<'a>(view: &'a View, node: &str) -> impl Iterator<Item = (&'a Arc<Object>, Arc<Pod>)> + use<'a> {
    let pods = view.by_index("pod-node", node).filter_map(|object| Some((object, object.typed(decoded::<Pod>).ok()?)));
    pods.filter(|(_, pod)| !is_mirror_pod(pod))
}

/// Resource and name of everything that a pod references in its namespace.
fn pod_references(name: &str, pod: &Pod) -> Vec<(&'static str, String)> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let mut all = Vec::from_iter(references::of_pod(spec));
    all.extend(spec.service_account_name.clone().map(|account| ("serviceaccounts", account)));
    all.extend(devices::pod_claims(pod).filter_map(|(_, source)| Some(("resourceclaims", source.claim()?.to_owned()))));
    let ephemeral = spec.volumes.iter().flatten().filter(|volume| volume.ephemeral.is_some());
    all.extend(ephemeral.map(|volume| (CLAIMS, format!("{name}-{}", volume.name))));
    all
}

/// Whether one of the node's pods references the object.
fn is_referenced(view: &View, node: &str, resource: &str, attributes: &Attributes) -> bool {
    let is_requested = |(referenced, name): &(&str, String)| *referenced == resource && *name == attributes.name;
    let mut neighbors = pods(view, node).filter(|(object, _)| object.key.namespace() == attributes.namespace);
    !attributes.name.is_empty()
        && neighbors.any(|(object, pod)| pod_references(object.key.name(), &pod).iter().any(is_requested))
}

/// The volumes that are bound to the claims of the node's pods.
fn mounted_volumes<'a>(view: &'a View, node: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
    pods(view, node).flat_map(move |(object, pod)| {
        let claims = pod_references(object.key.name(), &pod).into_iter().filter(|(resource, _)| *resource == CLAIMS);
        claims.filter_map(move |(_, claim)| bound_volume(view, object.key.namespace(), &claim))
    })
}

/// The volume of a claim. Its author chooses `volumeName`, so the volume must point back at the claim.
fn bound_volume<'a>(view: &'a View, namespace: &str, name: &str) -> Option<&'a Arc<Object>> {
    let claim = view.get(&Key::new(&Resource::from(CLAIMS), namespace, name))?;
    let volume = claim.typed(decoded::<PersistentVolumeClaim>).ok()?.spec.as_ref()?.volume_name.clone()?;
    let volume = view.get(&Key::new(&Resource::from(VOLUMES), "", &volume))?;
    let owner = volume.typed(decoded::<PersistentVolume>).ok()?.spec.as_ref()?.claim_ref.as_ref()?.uid.clone()?;
    (*owner == *claim.meta.uid).then_some(volume)
}

/// Whether a CSI driver needs the Secret on this node for a mounted volume.
fn is_volume_secret(view: &View, node: &str, attributes: &Attributes) -> bool {
    mounted_volumes(view, node).any(|volume| {
        let volume: Value = serde_json::from_slice(&volume.json()).unwrap_or_default();
        let secrets = ["nodeStageSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"];
        let mut secrets = secrets.into_iter().filter_map(|field| volume.at("spec.csi").get(field));
        secrets.any(|secret| secret.text("namespace") == attributes.namespace && secret.text("name") == attributes.name)
    })
}

/// Whether the object exists and has the node in `spec.nodeName`.
fn is_assigned(view: &View, node: &str, resource: &str, attributes: &Attributes) -> bool {
    let object =
        view.get(&Key::new(&Resource::new(&attributes.group, resource), &attributes.namespace, &attributes.name));
    let object = object.and_then(|object| serde_json::from_slice::<Value>(&object.json()).ok());
    object.is_some_and(|object| object.text("spec.nodeName") == node)
}

/// Authorizes users named `system:node:NAME` in the group `system:nodes`.
pub(super) struct NodeAuthorizer(pub Arc<Rbac>);

impl NodeAuthorizer {
    fn allows(&self, view: &View, node: &str, attributes: &Attributes) -> bool {
        let (resource, subresource) = attributes.resource.split_once('/').unwrap_or((&attributes.resource, ""));
        let request = (attributes.verb.as_str(), subresource);
        let reads = matches!(request, ("get" | "list" | "watch", ""));
        let writes_status = matches!(request, ("update" | "patch", "status"));
        let accesses_one = matches!(request, ("get" | "update" | "patch" | "delete", ""));
        let gets = request == ("get", "");
        let creates = request == ("create", "");
        let referenced = || is_referenced(view, node, resource, attributes);
        let assigned = || is_assigned(view, node, resource, attributes);
        let own_name = attributes.name == node;

        match (attributes.group.as_str(), resource) {
            ("", "secrets") => reads && (referenced() || is_volume_secret(view, node, attributes)),
            ("", "configmaps") => reads && referenced(),
            ("", CLAIMS) => (gets || writes_status) && referenced(),
            ("", VOLUMES) => gets && node_uses_volume(view, node, &attributes.name),
            ("", "serviceaccounts") => (gets || request == ("create", "token")) && referenced(),
            ("", "nodes") => {
                creates || (reads || writes_status || matches!(request, ("update" | "patch", ""))) && own_name
            }
            ("", "pods") => {
                let removes = matches!(request, ("delete", "") | ("create", "eviction"));
                creates || (reads || writes_status || removes) && assigned()
            }
            ("coordination.k8s.io", "leases") => {
                attributes.namespace == LEASE_NAMESPACE && (creates || accesses_one && own_name)
            }
            ("storage.k8s.io", "csinodes") => creates || accesses_one && own_name,
            ("storage.k8s.io", "volumeattachments") => gets && assigned(),
            ("resource.k8s.io", "resourceclaims") => gets && referenced(),
            ("resource.k8s.io", "resourceslices") => creates || accesses_one && assigned(),
            ("certificates.k8s.io", "podcertificaterequests") => creates || gets && assigned(),
            _ => {
                let role =
                    RoleRef { kind: "ClusterRole".to_owned(), name: "system:node".to_owned(), ..RoleRef::default() };
                self.0.role(view, &role, "").is_some_and(|rules| rules.iter().any(|rule| rule.allows(attributes)))
            }
        }
    }
}

impl Authorizer for NodeAuthorizer {
    fn decide(&self, view: &View, user: &UserInfo, attributes: &Attributes) -> Decision {
        match node_name(user) {
            Some(node) if !node.is_empty() && self.allows(view, node, attributes) => Decision::Allowed(String::new()),
            // RBAC may grant a node more.
            _ => Decision::NoOpinion,
        }
    }
}
