//! What a user may do.

use super::{MASTERS, UserInfo};
use raftsman_api::status::Status;
use raftsman_state::View;
use serde_json::json;

/// One question.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes {
    /// `get`, `list`, `watch`, `create`, …
    pub verb: String,
    /// API group; empty for core.
    pub group: String,
    /// Plural name, with `/subresource` if it is one; empty for paths that are no resource.
    pub resource: String,
    /// Namespace; empty for cluster scope and all namespaces.
    pub namespace: String,
    /// Name; empty for collections.
    pub name: String,
    /// The path, when it is no resource's.
    pub path: String,
}

/// What an authorizer says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Yes, and why.
    Allowed(String),
    /// No, whatever others say.
    Denied(String),
    /// It has no opinion: nobody's is a no.
    Unknown,
}

/// One way to know what a user may do.
pub trait Authorizer: Send + Sync {
    /// Decides on one question.
    fn decide(&self, view: &View, user: &UserInfo, asked: &Attributes) -> Decision;
}

/// The group `system:masters` may do everything: whoever repairs the roles must not depend on them.
pub(super) struct Privileged;

impl Authorizer for Privileged {
    fn decide(&self, _: &View, user: &UserInfo, _: &Attributes) -> Decision {
        if user.is_in(MASTERS) { Decision::Allowed(String::new()) } else { Decision::Unknown }
    }
}

/// 403 in upstream's words.
pub(super) fn refusal(user: &UserInfo, asked: &Attributes) -> Status {
    if asked.resource.is_empty() {
        let message = format!("forbidden: User {:?} cannot {} path {:?}", user.name, asked.verb, asked.path);
        return Status { details: Some(json!({})), ..Status::new(403, "Forbidden", message) };
    }
    let scope = if asked.namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace {:?}", asked.namespace)
    };
    let why = format!(
        "User {:?} cannot {} resource {:?} in API group {:?} {scope}",
        user.name, asked.verb, asked.resource, asked.group
    );
    let plural = asked.resource.split('/').next().unwrap_or_default();
    let mut refusal = Status::forbidden(&asked.group, plural, &asked.name, &why);
    if asked.name.is_empty() {
        // A collection has no name to quote.
        refusal.message = refusal.message.replacen(" \"\"", "", 1);
    }
    refusal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_for_a_part_names_the_object() {
        let [verb, group, resource, name] = ["get", "apps", "deployments/scale", "web"].map(str::to_owned);
        let asked = Attributes { verb, group, resource, name, ..Attributes::default() };
        let message = refusal(&UserInfo::new("jane", []), &asked).message;
        let begins = r#"deployments.apps "web" is forbidden: User "jane" cannot get resource "deployments/scale""#;
        assert!(message.starts_with(begins), "{message}");
    }
}
