//! The authorizer interface.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/authorization/authorizer/interfaces.go`.

use super::{MASTERS, UserInfo};
use raftsman_apimachinery::status::Status;
use raftsman_state::View;
use serde_json::json;

/// The request to authorize (upstream's `authorizer.Attributes`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes {
    /// `get`, `list`, `watch`, `create`, …
    pub verb: String,
    /// API group; empty for core.
    pub group: String,
    /// Plural name, with `/subresource` if there is one; empty for non-resource requests.
    pub resource: String,
    /// Namespace; empty for cluster scope and all namespaces.
    pub namespace: String,
    /// Name; empty for collections.
    pub name: String,
    /// The path of a non-resource request.
    pub path: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Allowed, with the reason.
    Allowed(String),
    /// Denied, regardless of later authorizers.
    Denied(String),
    /// The next authorizer decides. If none has an opinion, the request is denied.
    NoOpinion,
}

/// One authorization mode.
pub trait Authorizer: Send + Sync {
    fn decide(&self, view: &View, user: &UserInfo, attributes: &Attributes) -> Decision;
}

/// Allows everything to the group `system:masters`, so that repairing RBAC roles does not depend on them.
pub(super) struct Privileged;

impl Authorizer for Privileged {
    fn decide(&self, _: &View, user: &UserInfo, _: &Attributes) -> Decision {
        if user.is_in_group(MASTERS) { Decision::Allowed(String::new()) } else { Decision::NoOpinion }
    }
}

/// The 403 error, worded as upstream words it.
pub(super) fn forbidden(user: &UserInfo, attributes: &Attributes) -> Status {
    if attributes.resource.is_empty() {
        let message = format!("forbidden: User {:?} cannot {} path {:?}", user.name, attributes.verb, attributes.path);
        return Status { details: Some(json!({})), ..Status::new(403, "Forbidden", message) };
    }

    let scope = if attributes.namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace {:?}", attributes.namespace)
    };
    let reason = format!(
        "User {:?} cannot {} resource {:?} in API group {:?} {scope}",
        user.name, attributes.verb, attributes.resource, attributes.group
    );

    let plural = attributes.resource.split('/').next().unwrap_or_default();
    let mut status = Status::forbidden(&attributes.group, plural, &attributes.name, &reason);
    if attributes.name.is_empty() {
        // A collection has no name to quote.
        status.message = status.message.replacen(" \"\"", "", 1);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subresource_error_names_the_object() {
        let [verb, group, resource, name] = ["get", "apps", "deployments/scale", "web"].map(str::to_owned);
        let attributes = Attributes { verb, group, resource, name, ..Attributes::default() };
        let message = forbidden(&UserInfo::new("jane", []), &attributes).message;
        let prefix = r#"deployments.apps "web" is forbidden: User "jane" cannot get resource "deployments/scale""#;
        assert!(message.starts_with(prefix), "{message}");
    }
}
