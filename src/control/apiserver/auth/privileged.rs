//! Non-resource routes that are as powerful as an administrator: backups, and everything below `/raftsman/` that writes.
//!
//! Roles grant `nonResourceURLs: ["*"]` for metrics and discovery. A wildcard therefore reaches these routes only for a user
//! who has the same power through the resource API anyway.

use super::{Access, Attributes, Decision, UserInfo};
use percent_encoding::percent_decode_str;
use raftsman_state::View;

const PREFIX: &str = "/raftsman/";
const BACKUP: &str = "/raftsman/v1/backup";

/// A path as the router sees it: decoded, and without a trailing slash.
pub(crate) fn canonical_path(path: &str) -> String {
    let path = path.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(path);
    percent_decode_str(path).decode_utf8_lossy().into_owned()
}

/// The verb on all resources that a privileged route amounts to. `None` for other requests.
pub(crate) fn equivalent_verb(attributes: &Attributes) -> Option<&'static str> {
    if !attributes.resource.is_empty() {
        return None;
    }
    let path = canonical_path(&attributes.path);
    match attributes.verb.as_str() {
        "get" | "head" => (path == BACKUP).then_some("list"),
        _ => path.starts_with(PREFIX).then_some("*"),
    }
}

impl Access {
    /// Whether a request that some role allows is a privileged route which the user reaches by a wildcard only.
    pub(super) fn exceeds_wildcard(&self, view: &View, user: &UserInfo, attributes: &Attributes) -> bool {
        let Some(verb) = equivalent_verb(attributes) else { return false };

        let verb = verb.to_owned();
        let group = "*".to_owned();
        let resource = "*".to_owned();
        let everything = Attributes { verb, group, resource, ..Attributes::default() };
        if matches!(self.decide(view, user, &everything), Decision::Allowed(_)) {
            return false;
        }

        !self
            .rbac
            .rules(view, user, "")
            .iter()
            .any(|rule| rule.urls.contains(&attributes.path) && rule.allows(attributes))
    }
}
