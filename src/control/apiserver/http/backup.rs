//! The backup endpoint, `/raftsman/v1/backup`.

use super::HttpResponse;
use super::body::streamed;
use super::{Handler, Params};
use crate::auth::{Attributes, MASTERS, UserInfo};
use crate::backup::stream;
use crate::write::store_error;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use http::{Method, Response};
use raftsman_apimachinery::status::Status;
use std::sync::Arc;
use tokio_stream::wrappers::ReceiverStream;

/// Streams a backup of a linearizable view. With `keys=true` it includes the CA keys.
///
/// # Errors
/// The user is not authorized, there is no quorum, or the keys cannot be read.
pub(crate) async fn handle(
    handler: &Arc<Handler>,
    method: &Method,
    params: &Params,
    user: &UserInfo,
) -> Result<HttpResponse, Status> {
    let path = "/raftsman/v1/backup".to_owned();
    handler.authorize(user, &Attributes { verb: method.as_str().to_lowercase(), path, ..Attributes::default() })?;
    if method != Method::GET {
        return Err(Status::new(405, "MethodNotAllowed", "the backup endpoint supports only GET"));
    }

    let with_keys = params.has("keys") && params.text("keys") != "false";
    if with_keys && !user.is_in_group(MASTERS) {
        let message = format!(
            "User {:?} cannot get the cluster's keys: membership in the group {MASTERS} is required",
            user.name
        );
        return Err(Status::new(403, "Forbidden", message));
    }

    let Some(source) = handler.backup.clone() else {
        return Err(Status::new(404, "NotFound", "backups are not enabled on this server"));
    };

    let view = handler.api.store().read().await.map_err(|error| store_error(&error))?;
    let manifest = source.manifest(handler.api.store().as_ref());
    let keys = if with_keys {
        let result = tokio::task::spawn_blocking(move || source.keys()).await;
        let keys = result.map_err(|error| Status::internal(error.to_string()))?;
        keys.map_err(|error| Status::internal(error.to_string()))?
    } else {
        Vec::new()
    };

    let mut response = Response::new(streamed(ReceiverStream::new(stream(manifest, view, keys))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}
