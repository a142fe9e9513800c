//! Deletes one object with a UID precondition, so that a retry after a lost response cannot delete a new object with
//! the same name.

use http::Method;
use raftsman_client::connect::{ClientError, Cluster};
use serde_json::Value;

/// Limits the retries when the object keeps being replaced.
const MAX_ATTEMPTS: u32 = 5;

/// Returns the object's UID, or `None` if the user may not read it.
///
/// # Errors
/// Fails if the object does not exist.
pub(crate) async fn fetch_uid(cluster: &Cluster, path: &str) -> Result<Option<String>, ClientError> {
    match cluster.read(path).await {
        Ok(object) => Ok(object["metadata"]["uid"].as_str().map(str::to_owned)),
        Err(error) if error.code() == Some(403) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Deletes the object at `path`: the one with `listed_uid`, or else whichever has the name. `body` builds the
/// DeleteOptions for a UID. Returns the deleted object's UID, if known.
///
/// # Errors
/// Returns the server's error, or a 404 if the listed object is already gone.
pub(super) async fn delete(
    cluster: &Cluster,
    path: &str,
    listed_uid: Option<&str>,
    body: impl Fn(Option<&str>) -> Value,
) -> Result<Option<String>, ClientError> {
    let mut uid = match listed_uid {
        Some(uid) => Some(uid.to_owned()),
        None => fetch_uid(cluster, path).await?,
    };

    let mut attempt = 0;
    loop {
        attempt += 1;
        match cluster.write(Method::DELETE, path, "application/json", &body(uid.as_deref())).await {
            Ok(response) => {
                // The response is the object while it is terminating, otherwise a Status with its UID.
                let deleted_uid = response["metadata"]["uid"].as_str().or(response["details"]["uid"].as_str());
                return Ok(deleted_uid.map(str::to_owned).or(uid));
            }
            Err(error) if error.code() == Some(409) && uid.is_some() && attempt < MAX_ATTEMPTS => {
                let current_uid = fetch_uid(cluster, path).await?;
                if current_uid == uid || current_uid.is_none() {
                    return Err(error);
                }
                if listed_uid.is_some() {
                    return Err(ClientError::gone(path));
                }

                uid = current_uid;
            }
            Err(error) => return Err(error),
        }
    }
}
