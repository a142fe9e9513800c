//! The bodies of requests to the routes below `/raftsman/v1/`.

use raftsman_apimachinery::status::Status;
use serde::de::DeserializeOwned;

/// Parses a JSON body. `what` names it in the error.
///
/// # Errors
/// 400.
pub fn parse_body<T: DeserializeOwned>(what: &str, body: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(body).map_err(|error| Status::bad_request(format!("{what}: {error}")))
}
