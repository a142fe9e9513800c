//! API aggregation: detects API groups served by extension API servers, whose objects are not in the store.

use raftsman_apimachinery::value::At;
use raftsman_state::{Object, Resource, View};
use serde_json::Value;
use std::sync::LazyLock;

pub static API_SERVICES: LazyLock<Resource> = LazyLock::new(|| Resource::from("apiregistration.k8s.io/apiservices"));

struct IsRemote(bool);

/// Whether an APIService points to an extension API server rather than to the masters.
pub fn is_remote(service: &Object) -> bool {
    service.summary(|json| IsRemote(serde_json::from_slice::<Value>(json).is_ok_and(|json| json.has("spec.service")))).0
}

/// Whether any extension API server is registered.
pub fn is_in_use(view: &View) -> bool {
    view.list(&API_SERVICES, None).any(|service| is_remote(service))
}
