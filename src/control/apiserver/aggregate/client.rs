//! Reads from aggregated API groups, for the master's own leader tasks.

use super::{ApiService, RESOURCE};
use crate::auth::UserInfo;
use crate::stream::NodeClients;
use crate::write::Api;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Key, Resource};
use serde_json::Value;

/// Gets `/apis/GROUP/VERSION` + `path` on behalf of a user, at the first of these versions that is registered; `None`
/// if none is.
pub async fn read_group(
    (api, nodes): (&Api, &NodeClients),
    user: &UserInfo,
    (group, versions): (&str, &[&str]),
    path: &str,
) -> Option<Result<Value, Status>> {
    let service = {
        let view = api.store().view();
        versions.iter().find_map(|version| {
            let object = view.get(&Key::new(&Resource::from(RESOURCE), "", &format!("{version}.{group}")))?;
            ApiService::of(object)
        })?
    };

    Some(service.get((api, nodes), user, &format!("/apis/{group}/{}{path}", service.version)).await)
}
