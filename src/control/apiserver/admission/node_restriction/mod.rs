//! The `NodeRestriction` plugin: limits what a node may write. Applies to both the REST API and the node stream, which
//! share the write path.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/noderestriction/admission.go`.

mod labels;
mod pods;

pub use labels::node_may_set_label;
pub(super) use pods::references_secret;

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::{LEASE_NAMESPACE, node_name};
use crate::webhook_client::PlanError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::taints::WATCHED_ANNOTATION;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use serde_json::Value;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer as _;

/// Claim fields that a node may not change. A node reports only capacity, conditions and resize state.
const PROTECTED_CLAIM_FIELDS: [&str; 8] = [
    "metadata.labels",
    "metadata.annotations",
    "metadata.finalizers",
    "metadata.ownerReferences",
    "status.phase",
    "status.accessModes",
    "status.currentVolumeAttributesClassName",
    "status.modifyVolumeStatus",
];
const KUBELET_SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];

/// The error is the reason why the write is forbidden.
type AdmitResult = Result<(), String>;

pub(super) struct NodeRestriction;

impl AdmissionPlugin for NodeRestriction {
    fn name(&self) -> &'static str {
        "NodeRestriction"
    }

    fn reads(&self) -> Reads {
        Reads::Inputs { resources: &[], spec_fields: &["nodeName"] }
    }

    // Runs in the mutating phase, so that a node is not held responsible for what webhooks add to its request.
    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let Some(node) = node_name(review.user).filter(|_| review.operation != Operation::Connect) else {
            return Ok(());
        };
        let info = review.target.info();
        admit(review, node)
            .map_err(|reason| Status::forbidden(info.group, info.plural, &review.target.name, &reason).into())
    }
}

fn admit(review: &AdmissionContext<'_>, node: &str) -> AdmitResult {
    require(!node.is_empty(), || format!("could not determine node from user {:?}", review.user.name))?;

    let target = review.target;
    let info = review.target.info();
    match (info.group, info.plural) {
        ("", "nodes") => admit_node(review, node),
        ("", "pods") => pods::admit_pod(review, node),
        ("", "persistentvolumeclaims") => admit_claim(review, node),
        ("", "serviceaccounts") if target.subresource == Some(Subresource::Token) => pods::admit_token(review, node),
        ("certificates.k8s.io", "podcertificaterequests") => pods::admit_certificate_request(review, node),
        ("certificates.k8s.io", "certificatesigningrequests") => admit_signing_request(review, node),
        ("coordination.k8s.io", "leases") => {
            require(target.namespace == LEASE_NAMESPACE && target.name == node, || {
                format!("node {node:?} can only access the Lease {LEASE_NAMESPACE}/{node}")
            })
        }
        ("storage.k8s.io", "csinodes") => {
            require(target.name == node, || format!("node {node:?} can only access the CSINode of its own name"))
        }
        ("resource.k8s.io", "resourceslices") => {
            let owner = review.old.unwrap_or(&*review.object).text("spec.nodeName");
            require(owner == node, || format!("node {node:?} can only write ResourceSlices with its own nodeName"))
        }
        _ => Ok(()),
    }
}

fn require(condition: bool, reason: impl FnOnce() -> String) -> AdmitResult {
    if condition { Ok(()) } else { Err(reason()) }
}

/// The first of these fields that an update changes. Absent and empty count as equal.
fn changed_field(review: &AdmissionContext<'_>, fields: &[&'static str]) -> Option<&'static str> {
    let is_empty = |value: &Value| match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        other => other.is_null(),
    };
    let old = review.old?;
    fields.iter().copied().find(|field| {
        let old = old.at(field);
        let new = review.object.at(field);
        old != new && !(is_empty(old) && is_empty(new))
    })
}

fn admit_node(review: &AdmissionContext<'_>, node: &str) -> AdmitResult {
    let name = &review.target.name;
    require(name == node, || format!("node {node:?} is not allowed to modify node {name:?}"))?;
    if review.operation == Operation::Delete {
        return Ok(());
    }
    let new = &*review.object;
    let old = review.old.unwrap_or(&Value::Null);
    let source = "spec.configSource";
    require(!new.has(source) || new.at(source) == old.at(source), || {
        format!("node {node:?} is not allowed to set configSource")
    })?;
    // Taints keep workloads away from a node. An owner lets it have its own Node garbage-collected, taints included.
    if let Some(field) = changed_field(review, &["spec.taints", "metadata.ownerReferences"]) {
        return Err(format!("node {node:?} is not allowed to modify {}", field.rsplit('.').next().unwrap_or(field)));
    }

    // By resetting this record, a tainted node could keep its pods and their Secrets.
    let keeps_record = old.at("metadata.annotations").get(WATCHED_ANNOTATION)
        == new.at("metadata.annotations").get(WATCHED_ANNOTATION);
    require(keeps_record, || format!("node {node:?} is not allowed to modify the annotation {WATCHED_ANNOTATION}"))?;

    let before = old.at("metadata.labels");
    let after = new.at("metadata.labels");
    let keys = [before, after].into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys);
    let changed = keys.map(String::as_str).filter(|key| before.get(key) != after.get(key));
    let is_registration = review.operation == Operation::Create;
    let mut forbidden: Vec<&str> =
        changed.filter(|key| !node_may_set_label(review.user, key, is_registration)).collect();
    forbidden.sort_unstable();
    forbidden.dedup();
    require(forbidden.is_empty(), || format!("node {node:?} is not allowed to modify labels: {}", forbidden.join(", ")))
}

fn admit_claim(review: &AdmissionContext<'_>, node: &str) -> AdmitResult {
    let updates_status =
        review.operation == Operation::Update && review.target.subresource == Some(Subresource::Status);
    require(updates_status, || format!("node {node:?} may only update the status of a PersistentVolumeClaim"))?;
    match changed_field(review, &PROTECTED_CLAIM_FIELDS) {
        Some(field) => Err(format!("node {node:?} is not allowed to update {field}")),
        None => Ok(()),
    }
}

fn admit_signing_request(review: &AdmissionContext<'_>, node: &str) -> AdmitResult {
    if review.operation != Operation::Create || !KUBELET_SIGNERS.contains(&review.object.text("spec.signerName")) {
        return Ok(());
    }
    let own = requested_name(review.object.text("spec.request")).is_some_and(|name| name == review.user.name);
    require(own, || format!("can only create a node CSR with CN=system:node:{node}"))
}

/// The common name in a base64-encoded PEM certificate request.
fn requested_name(request: &str) -> Option<String> {
    let (_, pem) = parse_x509_pem(&STANDARD.decode(request).ok()?).ok()?;
    let (_, request) = X509CertificationRequest::from_der(&pem.contents).ok()?;
    let name = request.certification_request_info.subject.iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}
