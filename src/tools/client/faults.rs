//! The client of the `pods/fault` subresource.

use crate::connect::{ClientError, Cluster};
pub use raftsman_api::faults::{DISK_ANNOTATION, Direction, FaultRequest, FaultResponse, MAX_DURATION_MS, PodFault};
use serde_json::json;

/// Sends a request to the agent that runs a pod.
///
/// # Errors
/// 403 without the permission or if the node allows no faults, 400 if the fault cannot be applied to this pod, 409 if it
/// conflicts with an active fault, and 404 if the pod or container is not running.
pub async fn send(
    cluster: &Cluster,
    namespace: &str,
    pod: &str,
    request: &FaultRequest,
) -> Result<FaultResponse, ClientError> {
    let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/fault");
    let response = cluster.write(http::Method::POST, &path, "application/json", &json!(request)).await?;

    Ok(serde_json::from_value(response).unwrap_or_else(|error| FaultResponse {
        error: Some(format!("invalid response: {error}")),
        ..FaultResponse::default()
    }))
}
