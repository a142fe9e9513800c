//! Pod certificates. The node supplies only the key; the master derives the identity and the request from the pod.
//!
//! Mirrors Kubernetes' `pkg/kubelet/podcertificate/podcertificatemanager.go`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::certificates::POD_REQUESTS;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At;
use raftsman_apiserver::write::{Api, Caller, Target, WriteOptions};
use raftsman_master_base::tables;
use raftsman_proto::v1::{PodCertificateRequest, PodCertificateResponse};
use raftsman_state::{Key, Resource, View};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::time::Duration;

/// Shorter than a node's timeout for the master.
const SIGNER_TIMEOUT: Duration = Duration::from_secs(2);
const GROUP: &str = "certificates.k8s.io";
const PLURAL: &str = "podcertificaterequests";

/// The state of a PodCertificateRequest that has no certificate.
#[derive(Debug, thiserror::Error)]
enum NotIssued {
    #[error("is still pending")]
    Pending,
    /// The signer's condition, whose type is `Denied` or `Failed`.
    #[error("is {kind} ({reason}): {message}")]
    Refused { kind: String, reason: String, message: String },
}

/// Creates the PodCertificateRequest if needed and waits for the signer.
///
/// # Errors
/// The pod is not on this node, or no certificate was issued; the message says why.
pub(crate) async fn certificate(api: &Api, call: &PodCertificateRequest) -> Result<PodCertificateResponse, Status> {
    let store = api.store();
    let mut view = store.read().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = build_request(&view, call)?;
    let name = request.text("metadata.name");
    let key = Key::new(&Resource::from(POD_REQUESTS), &call.namespace, name);

    if view.get(&key).is_none() {
        let target = Target::named(GROUP, "v1beta1", PLURAL, &call.namespace, "");
        let target = target.ok_or_else(|| Status::internal(format!("{PLURAL} are not served")))?;
        let caller = Caller::system(format!("system:node:{}", call.node), "kubelet");
        match api.create(&caller, &target, request.clone(), &WriteOptions::default()).await {
            Err(status) if status.reason != "AlreadyExists" => return Err(status),
            _ => {}
        }
    }

    let wait_for_signer = async {
        loop {
            let stored = view.get(&key).and_then(|stored| serde_json::from_slice::<Value>(&stored.json()).ok());
            if let Some(outcome) = stored.as_ref().and_then(signer_response) {
                return outcome;
            }
            tables::changed(&**store, &[POD_REQUESTS], &view).await;
            view = store.view();
        }
    };

    let signer = request.text("spec.signerName");
    let outcome = tokio::time::timeout(SIGNER_TIMEOUT, wait_for_signer).await.unwrap_or(Err(NotIssued::Pending));
    outcome
        .map_err(|reason| Status::bad_request(format!("PodCertificateRequest {name} to the signer {signer} {reason}")))
}

/// The request is named after its key, so that a retry through any master finds the same one.
fn build_request(view: &View, call: &PodCertificateRequest) -> Result<Value, Status> {
    let get = |resource: &str, namespace: &str, name: &str| {
        let object = view.get(&Key::new(&Resource::from(resource), namespace, name));
        object.ok_or_else(|| Status::not_found("", resource, name))
    };

    let pod: Value = serde_json::from_slice(&get("pods", &call.namespace, &call.name)?.json()).unwrap_or_default();
    let volume = pod.list("spec.volumes").iter().find(|volume| volume.text("name") == call.volume);
    let source =
        volume.and_then(|volume| volume.list("projected.sources").get(call.source as usize)?.get("podCertificate"));

    let is_own = pod.text("metadata.uid") == call.uid && pod.text("spec.nodeName") == call.node;
    let is_mirror = pod.at("metadata.annotations").get("kubernetes.io/config.mirror").is_some();
    let Some(source) = source.filter(|_| is_own && !is_mirror) else {
        let reason = format!("node {} has no such pod that requests a certificate", call.node);
        return Err(Status::forbidden("", "pods", &call.name, &reason));
    };

    let account = Some(pod.text("spec.serviceAccountName")).filter(|name| !name.is_empty()).unwrap_or("default");
    let digest: String = Sha256::digest(&call.stub).iter().take(12).map(|byte| format!("{byte:02x}")).collect();
    Ok(json!({
        "apiVersion": "certificates.k8s.io/v1beta1",
        "kind": "PodCertificateRequest",
        "metadata": {
            "name": format!("req-{digest}"),
            "namespace": call.namespace,
            "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": call.name, "uid": call.uid}],
        },
        "spec": {
            "signerName": source.at("signerName"),
            "podName": call.name,
            "podUID": call.uid,
            "serviceAccountName": account,
            "serviceAccountUID": &*get("serviceaccounts", &call.namespace, account)?.meta.uid,
            "nodeName": call.node,
            "nodeUID": &*get("nodes", "", &call.node)?.meta.uid,
            "maxExpirationSeconds": source.at("maxExpirationSeconds"),
            "stubPKCS10Request": STANDARD.encode(&call.stub),
            "unverifiedUserAnnotations": source.at("userAnnotations"),
        },
    }))
}

/// `None` while the request is pending.
fn signer_response(request: &Value) -> Option<Result<PodCertificateResponse, NotIssued>> {
    let condition = request.list("status.conditions").first()?;
    let kind = condition.text("type");
    if kind != "Issued" {
        let reason = condition.text("reason").to_owned();
        let message = condition.text("message").to_owned();
        return Some(Err(NotIssued::Refused { kind: kind.to_owned(), reason, message }));
    }
    let refresh_at = time::parse(request.text("status.beginRefreshAt"))?.as_second();
    Some(Ok(PodCertificateResponse { chain: request.text("status.certificateChain").to_owned(), refresh_at }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::Store as _;
    use raftsman_state::{Body, Meta, Op, Txn};
    use std::sync::Arc;

    #[tokio::test]
    async fn node_can_request_certificates_only_for_its_own_pods() {
        let sources = json!([{"secret": {"name": "s"}}, {"podCertificate": {"signerName": "x.io/a"}}]);
        let pod = json!({
            "metadata": {"uid": "u"},
            "spec": {"nodeName": "n1", "serviceAccountName": "web", "volumes": [{"name": "v", "projected": {"sources": sources}}]},
        });

        let none = json!({});
        let objects = [
            ("pods", "d", "p", &pod),
            ("serviceaccounts", "d", "web", &none),
            ("nodes", "", "n1", &none),
            ("nodes", "", "n2", &none),
        ];
        let ops = objects.map(|(resource, namespace, name, json)| Op::Put {
            key: Key::new(&Resource::from(resource), namespace, name),
            meta: Arc::new(Meta { uid: format!("of-{name}").into(), ..Meta::default() }),
            body: Body::plain(json.to_string()),
        });
        let store = MemoryStore::default();
        store.propose(Txn { ops: ops.into(), ..Txn::default() }).await.unwrap();

        let build = |node: &str, uid: &str, source| {
            let namespace = "d".to_owned();
            let name = "p".to_owned();
            let volume = "v".to_owned();
            let node = node.to_owned();
            let uid = uid.to_owned();
            build_request(
                &store.view(),
                &PodCertificateRequest { node, namespace, name, uid, volume, source, ..Default::default() },
            )
        };

        let created = build("n1", "u", 1).unwrap();
        let fields = ["signerName", "serviceAccountUID", "nodeUID"].map(|field| created.at("spec").text(field));
        assert_eq!(fields, ["x.io/a", "of-web", "of-n1"]);

        for (node, uid, source) in [("n2", "u", 1), ("n1", "other", 1), ("n1", "u", 0), ("n1", "u", 2)] {
            assert_eq!(build(node, uid, source).unwrap_err().code, 403, "{node} {uid} {source}");
        }
    }
}
