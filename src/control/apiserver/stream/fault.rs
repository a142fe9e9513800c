//! `pods/fault`: passes a request to the pod's node, which validates and applies it.

use super::location::{self, ContainerLocation};
use crate::http::{Handler, HttpResponse, RequestContext, response};
use crate::write::Target;
use bytes::Bytes;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_proto::v1::{PodFaultRequest, PodRef};
use std::time::Duration;
use tonic::Code;

/// Longer than the longest probe.
const NODE_TIMEOUT: Duration = Duration::from_secs(40);

/// Handles an authorized request.
///
/// # Errors
///
/// 404 for a missing or unscheduled pod, and errors from the node.
pub(crate) async fn fault(
    handler: &Handler,
    target: &Target,
    ctx: &RequestContext,
    body: Bytes,
) -> Result<HttpResponse, Status> {
    if ctx.params.has("dryRun") {
        return Err(Status::bad_request("pods/fault does not support dryRun"));
    }

    let location = locate(handler, target).await?;
    let mut agent = handler.nodes.agent(&location.address).map_err(|error| Status::internal(error.to_string()))?;

    let call = agent.fault(PodFaultRequest { pod: Some(location.pod.clone()), json: body });
    let error = match tokio::time::timeout(NODE_TIMEOUT, call).await {
        Ok(Ok(reply)) => return Ok(response::bytes(200, "application/json", reply.into_inner().data)),
        Ok(Err(error)) => error,
        Err(_) => tonic::Status::deadline_exceeded("timed out"),
    };

    let node = &location.address.name;
    Err(match error.code() {
        Code::PermissionDenied => Status::new(403, "Forbidden", format!("node {node}: {}", error.message())),
        Code::AlreadyExists => Status::new(409, "Conflict", error.message()),
        _ => location.node_error(&error),
    })
}

async fn locate(handler: &Handler, target: &Target) -> Result<ContainerLocation, Status> {
    let location::StoredPod { view, object, pod } = location::get_pod(&handler.api, target).await?;
    let node = pod.text("spec.nodeName");
    if node.is_empty() {
        return Err(Status::new(404, "NotFound", format!("pod {} does not have a host assigned", target.name)));
    }

    Ok(ContainerLocation {
        pod: PodRef {
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            uid: object.meta.uid.to_string(),
        },
        address: location::address(&view, node, handler.api.config().node_port)?,
        container: String::new(),
        waiting_reason: String::new(),
        last_state_is_newest: false,
    })
}
