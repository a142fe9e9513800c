//! Restrictions on a node's pod operations, and on the credentials that it may request for pods.

use super::{AdmitResult, changed_field, require};
use crate::admission::{AdmissionContext, Operation};
use crate::auth::{Attributes, Decision, MIRROR_ANNOTATION};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, Resource};
use serde_json::Value;

/// A status update must not touch these: labels select a pod for Services, and claim statuses give access to claims.
const PROTECTED_STATUS_FIELDS: [&str; 3] =
    ["metadata.labels", "status.resourceClaimStatuses", "status.extendedResourceClaimStatus"];
/// Volume sources that need a namespaced API object. Unlike upstream, inline `csi` volumes without a Secret and `clusterTrustBundle`
/// projections are allowed: every node is sent all CSIDrivers and ClusterTrustBundles, so they grant nothing.
const API_VOLUMES: [&str; 6] = ["secret", "configMap", "persistentVolumeClaim", "ephemeral", "glusterfs", "azureFile"];
/// The only sources that a mirror pod may project.
const MIRROR_PROJECTIONS: [&str; 2] = ["downwardAPI", "clusterTrustBundle"];

pub(super) fn admit_pod(review: &AdmissionContext<'_>, node: &str) -> AdmitResult {
    let require_own_pod = |pod: Option<&Value>| {
        require(pod.is_some_and(|pod| pod.text("spec.nodeName") == node), || {
            format!("node {node:?} can only modify pods with spec.nodeName set to itself")
        })
    };
    match (review.operation, review.target.subresource) {
        (Operation::Create, None) => admit_mirror(review, node),
        (Operation::Delete, None) => require_own_pod(review.old),
        (Operation::Create, Some(Subresource::Eviction)) => {
            require_own_pod(stored_pod(review, &review.target.name).as_ref())
        }
        (Operation::Update, Some(Subresource::Status)) => {
            require_own_pod(review.old)?;
            require(review.old.is_none_or(|old| keeps_scheduling_time(old, &*review.object)), || {
                format!("node {node:?} cannot change the condition PodScheduled")
            })?;

            match changed_field(review, &PROTECTED_STATUS_FIELDS) {
                Some(field) => Err(format!("node {node:?} cannot update {field} through pod status")),
                None => Ok(()),
            }
        }
        _ => Err(format!("node {node:?} can only create mirror pods, and delete, evict or report on its own pods")),
    }
}

/// Tolerations count from that time, so a node that changed it would postpone the pod's eviction.
fn keeps_scheduling_time(old: &Value, new: &Value) -> bool {
    scheduling_time(old).is_none_or(|time| scheduling_time(new) == Some(time))
}

fn scheduling_time(pod: &Value) -> Option<&str> {
    let is_scheduled =
        |condition: &&Value| condition.text("type") == "PodScheduled" && condition.text("status") == "True";

    pod.list("status.conditions").iter().find(is_scheduled)?.get("lastTransitionTime")?.as_str()
}

fn admit_mirror(review: &AdmissionContext<'_>, node: &str) -> AdmitResult {
    let pod = &*review.object;
    require(meta::annotation(pod, MIRROR_ANNOTATION).is_some(), || {
        format!("pod does not have {MIRROR_ANNOTATION:?} annotation, node {node:?} can only create mirror pods")
    })?;
    require(pod.text("spec.nodeName") == node, || {
        format!("node {node:?} can only create pods with spec.nodeName set to itself")
    })?;

    let is_own_node = |owner: &Value| {
        ["apiVersion", "kind", "name"].map(|field| owner.text(field)) == ["v1", "Node", node]
            && has_uid(review, "nodes", "", node, owner.text("uid"))
            && owner.flag("controller")
            && !owner.flag("blockOwnerDeletion")
    };
    require(matches!(pod.list("metadata.ownerReferences"), [owner] if is_own_node(owner)), || {
        format!("node {node:?} can only create pods whose single, controlling owner is its registered Node")
    })?;

    match api_reference(pod) {
        Some(reference) => Err(format!("node {node:?} can not create pods that reference {reference}")),
        None => Ok(()),
    }
}

/// Whether any container has an `envFrom` or `valueFrom` source with the given field.
fn has_env_reference(pod: &Value, env_from_field: &str, value_from_field: &str) -> bool {
    let lists = ["spec.containers", "spec.initContainers", "spec.ephemeralContainers"];
    lists.into_iter().flat_map(|list| pod.list(list)).any(|container| {
        container.list("envFrom").iter().any(|source| source.has(env_from_field))
            || container.list("env").iter().any(|variable| variable.at("valueFrom").has(value_from_field))
    })
}

/// Whether a pod references a Secret in any way.
pub(in crate::admission) fn references_secret(pod: &Value) -> bool {
    let needs_secret = |volume: &Value| {
        let mut sources = volume.as_object().into_iter().flat_map(serde_json::Map::values);
        volume.list("projected.sources").iter().any(|source| source.has("secret"))
            || sources.any(|source| ["secretName", "secretRef", "nodePublishSecretRef"].iter().any(|f| source.has(f)))
    };
    !pod.list("spec.imagePullSecrets").is_empty()
        || has_env_reference(pod, "secretRef", "secretKeyRef")
        || pod.list("spec.volumes").iter().any(needs_secret)
}

/// The first kind of API object that a pod depends on.
fn api_reference(pod: &Value) -> Option<String> {
    let direct = [
        ("serviceaccounts", !pod.text("spec.serviceAccountName").is_empty()),
        ("secrets", references_secret(pod)),
        ("configmaps", has_env_reference(pod, "configMapRef", "configMapKeyRef")),
        ("resourceclaims", !pod.list("spec.resourceClaims").is_empty()),
    ];
    if let Some((resource, _)) = direct.into_iter().find(|(_, referenced)| *referenced) {
        return Some(resource.to_owned());
    }

    let projects_api_object = |source: &Value| {
        let mut kinds = source.as_object().into_iter().flatten();
        kinds.any(|(kind, value)| !MIRROR_PROJECTIONS.contains(&kind.as_str()) && !value.is_null())
    };
    let volume = pod.list("spec.volumes").iter().find(|volume| {
        API_VOLUMES.iter().any(|source| volume.has(source))
            || volume.list("projected.sources").iter().any(projects_api_object)
    })?;
    Some(format!("API objects (volume {:?})", volume.text("name")))
}

pub(super) fn admit_token(review: &AdmissionContext<'_>, node: &str) -> AdmitResult {
    let bound = review.object.at("spec.boundObjectRef");
    require((bound.text("apiVersion"), bound.text("kind")) == ("v1", "Pod"), || {
        "node requested token not bound to a pod".to_owned()
    })?;
    let pod = scheduled_pod(review, node, bound.text("name"), bound.text("uid"))?;

    let audience = match review.object.list("spec.audiences") {
        [] => "",
        [audience] => audience.as_str().unwrap_or_default(),
        _ => return Err("node may only request 0 or 1 audiences".to_owned()),
    };
    let sources = pod.list("spec.volumes").iter().flat_map(|volume| volume.list("projected.sources"));
    let mut tokens = sources.filter_map(|source| source.get("serviceAccountToken"));
    if tokens.any(|token| token.text("audience") == audience) {
        return Ok(());
    }

    let grant = Attributes {
        verb: "request-serviceaccounts-token-audience".to_owned(),
        resource: audience.to_owned(),
        namespace: review.target.namespace.clone(),
        name: review.target.name.clone(),
        ..Attributes::default()
    };
    require(matches!(review.access.decide(review.context.view, review.user, &grant), Decision::Allowed(_)), || {
        format!("audience {audience:?} not found in pod spec volume, and node {node:?} is not authorized to request it")
    })
}

pub(super) fn admit_certificate_request(review: &AdmissionContext<'_>, node: &str) -> AdmitResult {
    require(review.operation == Operation::Create, || format!("node {node:?} can only create certificate requests"))?;
    let spec = review.object.at("spec");
    require(spec.text("nodeName") == node && has_uid(review, "nodes", "", node, spec.text("nodeUID")), || {
        format!("spec.nodeName and spec.nodeUID must be those of node {node:?}")
    })?;

    let pod = scheduled_pod(review, node, spec.text("podName"), spec.text("podUID"))?;
    let namespace = &review.target.namespace;
    let account = spec.text("serviceAccountName");
    let is_current = has_uid(review, "serviceaccounts", namespace, account, spec.text("serviceAccountUID"));
    require(is_current && account == pod.text("spec.serviceAccountName"), || {
        "spec.serviceAccountName and spec.serviceAccountUID must be those of the pod".to_owned()
    })
}

/// The pod with this name and uid, if it was scheduled to the node. Mirror pods get no credentials.
fn scheduled_pod(review: &AdmissionContext<'_>, node: &str, name: &str, uid: &str) -> Result<Value, String> {
    let is_scheduled = |pod: &Value| {
        pod.text("spec.nodeName") == node && meta::uid(pod) == uid && meta::annotation(pod, MIRROR_ANNOTATION).is_none()
    };
    let pod = stored_pod(review, name).filter(is_scheduled);
    pod.ok_or_else(|| format!("no pod {name:?} with UID {uid:?} is scheduled on node {node:?}"))
}

fn stored_pod(review: &AdmissionContext<'_>, name: &str) -> Option<Value> {
    let pod = review.context.view.get(&Key::new(&Resource::from("pods"), &review.target.namespace, name))?;
    serde_json::from_slice(&pod.json()).ok()
}

fn has_uid(review: &AdmissionContext<'_>, resource: &str, namespace: &str, name: &str, uid: &str) -> bool {
    let object = review.context.view.get(&Key::new(&Resource::from(resource), namespace, name));
    object.is_some_and(|object| *object.meta.uid == *uid)
}
