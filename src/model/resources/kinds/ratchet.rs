//! Rules that apply only to new objects, or only to what an update changes.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_apimachinery::status::Cause;

/// Whether the object under validation is being created. An update always has the stored object's `resourceVersion`.
pub fn is_new(metadata: &ObjectMeta) -> bool {
    metadata.resource_version.is_none()
}

/// The causes that `check` finds in `new` but not in `old`, which may be older than the rule.
pub fn added_causes<T: ?Sized>(new: &T, old: &T, check: impl Fn(&T) -> Vec<Cause>) -> Vec<Cause> {
    let mut causes = check(new);
    if !causes.is_empty() {
        let old_causes = check(old);
        causes.retain(|cause| !old_causes.contains(cause));
    }

    causes
}
