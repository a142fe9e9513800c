//! Locates a pod's container and the agent of its node.
//!
//! Mirrors Kubernetes' `pkg/registry/core/pod/strategy.go`.

use super::NodeAddress;
use crate::http::Params;
use crate::write::{Api, Target, store_error};
use raftsman_api::nat::NAT_ANNOTATION;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_proto::v1::PodRef;
use raftsman_state::{Key, Object, Resource, View};
use raftsman_util::error::causes;
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A container and its node.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ContainerLocation {
    pub pod: PodRef,
    pub container: String,
    pub address: NodeAddress,
    /// Why the container has not started (`state.waiting.reason`); empty if it is running or has run.
    pub waiting_reason: String,
    /// Whether `lastState` describes the container's newest instance, as during a back-off, and not the one before it.
    pub last_state_is_newest: bool,
}

impl ContainerLocation {
    /// Converts a gRPC error from the node, or from connecting to it, to an API error.
    pub(super) fn node_error(&self, status: &tonic::Status) -> Status {
        use tonic::Code;

        let node = &self.address.name;
        let address = &self.address;

        // Matched by text: an alert that arrives after the handshake passes through h2, which keeps only its message.
        let mut sources = causes(status).skip(1).map(ToString::to_string);
        if let Some(cause) = sources.find(|cause| cause.to_lowercase().contains("certificate")) {
            tracing::warn!(node, %address, cause, "TLS handshake with a node failed");
            return Status::unavailable(format!(
                "TLS handshake with node {node} ({address}) failed: {cause}; see `raftsman pki renew --help`"
            ));
        }

        match status.code() {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
                Status::bad_request(status.message())
            }
            Code::NotFound => Status::new(404, "NotFound", status.message()),
            Code::Unimplemented => Status::new(501, "NotImplemented", status.message()),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => {
                Status::unavailable(format!("node {node} ({address}) cannot be reached: {}", status.message()))
            }
            _ => Status::internal(format!("node {node}: {}", status.message())),
        }
    }
}

/// Locates a pod's container; `None` if the pod is not scheduled yet.
///
/// # Errors
///
/// 404 for a missing pod, 400 for an invalid container, 500 for a node without an address.
pub(super) async fn find(api: &Api, target: &Target, params: &Params) -> Result<Option<ContainerLocation>, Status> {
    let StoredPod { view, object, pod } = get_pod(api, target).await?;
    let container = select_container(&pod, params.text("container"))?;
    let node = pod.text("spec.nodeName").to_owned();
    if node.is_empty() {
        return Ok(None);
    }
    let address = address(&view, &node, api.config().node_port)?;
    let reference =
        PodRef { namespace: target.namespace.clone(), name: target.name.clone(), uid: object.meta.uid.to_string() };

    let status = container_status(&pod, &container);
    let waiting_reason = status.map_or("", |status| status.text("state.waiting.reason")).to_owned();
    let last_state_is_newest = status.is_some_and(last_state_is_newest);

    Ok(Some(ContainerLocation { pod: reference, waiting_reason, last_state_is_newest, container, address }))
}

/// A pod, and the linearizable view that it was read from.
pub(super) struct StoredPod {
    pub view: View,
    pub object: Arc<Object>,
    /// The decoded object.
    pub pod: Value,
}

/// Reads the pod that a subresource belongs to.
///
/// # Errors
///
/// 404, and store errors.
pub(super) async fn get_pod(api: &Api, target: &Target) -> Result<StoredPod, Status> {
    let view = api.store().read().await.map_err(|error| store_error(&error))?;
    let key = Target { subresource: None, ..target.clone() }.key();
    let object = view.get(&key).cloned().ok_or_else(|| Status::not_found("", "pods", &target.name))?;
    let pod = serde_json::from_slice(&object.json()).map_err(|error| Status::internal(error.to_string()))?;

    Ok(StoredPod { view, object, pod })
}

fn container_status<'a>(pod: &'a Value, container: &str) -> Option<&'a Value> {
    ["status.containerStatuses", "status.initContainerStatuses", "status.ephemeralContainerStatuses"]
        .into_iter()
        .flat_map(|list| pod.list(list))
        .find(|status| status.text("name") == container)
}

fn last_state_is_newest(status: &Value) -> bool {
    // With these reasons, a newer instance may be running its `postStart` hook, which the status does not show.
    let waits_to_restart = !matches!(status.text("state.waiting.reason"), "" | "ContainerCreating" | "PodInitializing");
    let last = status.text("lastState.terminated.containerID");

    waits_to_restart && !last.is_empty() && last == status.text("containerID")
}

/// Returns the requested container, or the pod's only one.
fn select_container(pod: &Value, requested: &str) -> Result<String, Status> {
    let name = pod.text("metadata.name");
    let names = |list: &str| -> Vec<&str> { pod.list(list).iter().map(|container| container.text("name")).collect() };
    let main = names("spec.containers");
    let init = names("spec.initContainers");
    let ephemeral = names("spec.ephemeralContainers");

    if !requested.is_empty() {
        let known = main.iter().chain(&init).chain(&ephemeral).any(|container| *container == requested);
        if !known {
            return Err(Status::bad_request(format!("container {requested} is not valid for pod {name}")));
        }
        return Ok(requested.to_owned());
    }

    if let [only] = main.as_slice() {
        return Ok((*only).to_owned());
    }

    let mut hint = format!("a container name must be specified for pod {name}, choose one of: [{}]", main.join(" "));
    if !init.is_empty() {
        hint.push_str(&format!(" or one of the init containers: [{}]", init.join(" ")));
    }
    Err(Status::bad_request(hint))
}

/// Returns the address of a node's agent. `port` is the default for nodes that advertise none.
///
/// # Errors
///
/// 500 if the node does not exist or has no address.
pub fn address(view: &View, node: &str, port: u16) -> Result<NodeAddress, Status> {
    let object = view
        .get(&Key::new(&Resource::from("nodes"), "", node))
        .ok_or_else(|| Status::internal(format!("the pod's node {node} is not registered")))?;
    let value: Value = serde_json::from_slice(&object.json()).map_err(|error| Status::internal(error.to_string()))?;

    let ip: IpAddr = value
        .list("status.addresses")
        .iter()
        .find(|address| address.text("type") == "InternalIP")
        .and_then(|address| address.text("address").parse().ok())
        .ok_or_else(|| Status::internal(format!("node {node} has no InternalIP")))?;
    let advertised = value.int("status.daemonEndpoints.kubeletEndpoint.Port").and_then(|port| u16::try_from(port).ok());
    let socket = SocketAddr::new(ip, advertised.filter(|port| *port > 0).unwrap_or(port));

    let behind_nat = meta::annotation(&value, NAT_ANNOTATION).is_some();
    let ready = value
        .list("status.conditions")
        .iter()
        .any(|item| item.text("type") == "Ready" && item.text("status") == "True");

    Ok(NodeAddress { name: node.to_owned(), socket, behind_nat, ready })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_failed_handshake_is_reported_with_its_cause() {
        let (pod, container, waiting_reason) = Default::default();
        let place = ContainerLocation {
            pod,
            container,
            waiting_reason,
            last_state_is_newest: false,
            address: NodeAddress::new("n2", ([192, 0, 2, 150], 6445).into()),
        };
        let mut status = tonic::Status::unknown("transport error");
        status.set_source(Arc::new(rustls::Error::from(rustls::CertificateError::NotValidForName)));
        let message = place.node_error(&status).message;
        assert!(message.contains("n2 (192.0.2.150:6445)") && message.contains("NotValidForName"), "{message}");
    }

    #[test]
    fn last_state_is_the_newest_instance_only_during_a_back_off() {
        for (state, id, expected) in [
            (json!({ "waiting": { "reason": "CrashLoopBackOff" } }), "crashed", true),
            (json!({ "waiting": { "reason": "ImagePullBackOff" } }), "crashed", true),
            (json!({ "waiting": { "reason": "ContainerCreating" } }), "crashed", false),
            (json!({ "running": {} }), "next", false),
            (json!({ "terminated": {} }), "next", false),
        ] {
            let status = json!({ "containerID": id, "state": state, "lastState": { "terminated": { "containerID": "crashed" } } });
            assert_eq!(last_state_is_newest(&status), expected, "{status}");
        }
    }

    #[test]
    fn the_only_container_need_not_be_named() {
        let one = json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "name": "a" }] } });
        assert_eq!(select_container(&one, "").unwrap(), "a");
        assert_eq!(select_container(&one, "b").unwrap_err().message, "container b is not valid for pod p");
        let two = json!({ "metadata": { "name": "p" }, "spec": {
            "containers": [{ "name": "a" }, { "name": "b" }], "initContainers": [{ "name": "i" }],
        }});
        assert_eq!(
            select_container(&two, "").unwrap_err().message,
            "a container name must be specified for pod p, choose one of: [a b] or one of the init containers: [i]"
        );
        assert_eq!(select_container(&two, "i").unwrap(), "i");
    }
}
