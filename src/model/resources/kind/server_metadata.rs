//! The metadata that only the server writes.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiserver/pkg/registry/rest/create.go`
//! - `staging/src/k8s.io/apiserver/pkg/registry/rest/update.go`

use super::{RequestTime, Subresource};
use raftsman_apimachinery::value::{At, copy, remove, set};
use serde_json::Value;

const DELETION_TIME: &str = "metadata.deletionTimestamp";
const GRACE_PERIOD: &str = "metadata.deletionGracePeriodSeconds";

/// Replaces what the client sent in a new object.
pub(crate) fn initialize(object: &mut Value, time: &RequestTime) {
    for path in [DELETION_TIME, GRACE_PERIOD, "metadata.selfLink", "metadata.generation"] {
        remove(object, path);
    }

    set(object, "metadata.creationTimestamp", time.now.as_str());
}

/// Restores it in an update. Validation then rejects another UID, and an attempt to start or shorten a deletion.
pub(crate) fn restore(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
    for path in ["metadata.creationTimestamp", "metadata.selfLink", "metadata.generation"] {
        copy(object, old, path);
    }

    if subresource.is_some() || old.has(DELETION_TIME) {
        copy(object, old, DELETION_TIME);
    }
    if subresource.is_some() || !object.has(GRACE_PERIOD) {
        copy(object, old, GRACE_PERIOD);
    }
    if subresource.is_some() {
        copy(object, old, "metadata.generateName");
    }
    if !object.has("metadata.uid") {
        copy(object, old, "metadata.uid");
    }
}
