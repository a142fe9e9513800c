//! Authenticated user identities.

use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The group of all authenticated users.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The group of anonymous requests.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The group that may do everything.
pub const MASTERS: &str = "system:masters";

const ANONYMOUS: &str = "system:anonymous";
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// An authenticated user (`authentication.k8s.io/v1 UserInfo`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserInfo {
    /// For a client certificate, the common name.
    pub name: String,
    /// Distinguishes users that had the same name at different times; may be empty.
    pub uid: String,
    /// For a client certificate, its organizations and `system:authenticated`.
    pub groups: Vec<String>,
    /// Additional attributes from the authenticator.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    /// An authenticated user in these groups.
    pub fn new(name: impl Into<String>, groups: impl IntoIterator<Item = String>) -> Self {
        Self { name: name.into(), groups: groups.into_iter().collect(), ..Self::default() }.authenticated()
    }

    /// Adds the group `system:authenticated`.
    #[must_use]
    pub(super) fn authenticated(mut self) -> Self {
        if !self.is_in_group(AUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        self
    }

    /// The user of requests without credentials.
    pub fn anonymous() -> Self {
        Self { name: ANONYMOUS.to_owned(), groups: vec![UNAUTHENTICATED.to_owned()], ..Self::default() }
    }

    pub fn is_anonymous(&self) -> bool {
        self.name == ANONYMOUS
    }

    /// The user with this name, in the groups that the name implies for service accounts and nodes.
    pub fn named(name: impl Into<String>) -> Self {
        let name = name.into();
        let groups = match split_service_account(&name) {
            Some(ServiceAccountName { namespace, .. }) => service_account_groups(namespace),
            None if name.starts_with("system:node:") => vec!["system:nodes".to_owned()],
            None => Vec::new(),
        };
        Self::new(name, groups)
    }

    pub fn service_account(namespace: &str, name: &str) -> Self {
        Self::named(format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"))
    }

    pub fn is_in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|name| name == group)
    }

    /// The JSON form used in reviews.
    pub(crate) fn to_json(&self) -> Value {
        let mut user = json!({ "username": self.name, "groups": self.groups });
        if !self.uid.is_empty() {
            set(&mut user, "uid", self.uid.as_str());
        }
        if !self.extra.is_empty() {
            user["extra"] = json!(self.extra);
        }
        user
    }

    /// The subject of a `SubjectAccessReview`.
    pub(crate) fn from_review_spec(spec: &Value) -> Self {
        let strings = |list: &Value| {
            let items = list.as_array().into_iter().flatten();
            items.filter_map(Value::as_str).map(str::to_owned).collect::<Vec<_>>()
        };
        let extra = spec.map("extra").into_iter().flatten();
        Self {
            name: spec.text("user").to_owned(),
            uid: spec.text("uid").to_owned(),
            groups: strings(spec.at("groups")),
            extra: extra.map(|(key, values)| (key.clone(), strings(values))).collect(),
        }
    }
}

pub(super) struct ServiceAccountName<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
}

/// `None` unless this is a service account's user name.
pub(super) fn split_service_account(user: &str) -> Option<ServiceAccountName<'_>> {
    let (namespace, name) = user.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')?;
    Some(ServiceAccountName { namespace, name })
}

fn service_account_groups(namespace: &str) -> Vec<String> {
    vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_names_imply_groups() {
        let groups = |name: &str| UserInfo::named(name).groups;
        let account = ["system:serviceaccounts", "system:serviceaccounts:a", AUTHENTICATED];
        assert_eq!(groups("system:serviceaccount:a:b"), account);
        assert_eq!(groups("system:node:n1"), ["system:nodes", AUTHENTICATED]);
        assert_eq!(groups("jane"), [AUTHENTICATED]);
    }
}
