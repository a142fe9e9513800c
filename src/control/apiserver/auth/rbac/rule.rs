//! An RBAC `PolicyRule` and request matching.
//!
//! Mirrors Kubernetes' `pkg/apis/rbac/v1/evaluation_helpers.go`.

use crate::auth::Attributes;
use k8s_openapi::api::rbac::v1::PolicyRule;
use serde::Serialize;
use std::fmt;

/// The verbs allowed on some resources or non-resource URLs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rule {
    pub(crate) verbs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) api_groups: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) resource_names: Vec<String>,
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub(crate) urls: Vec<String>,
}

impl From<PolicyRule> for Rule {
    fn from(rule: PolicyRule) -> Self {
        Self {
            verbs: rule.verbs,
            api_groups: rule.api_groups.unwrap_or_default(),
            resources: rule.resources.unwrap_or_default(),
            resource_names: rule.resource_names.unwrap_or_default(),
            urls: rule.non_resource_urls.unwrap_or_default(),
        }
    }
}

pub(super) fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == "*" || item == wanted)
}

/// `pods/log` is matched by itself, by `*` and by `*/log`.
pub(super) fn has_resource(list: &[String], wanted: &str) -> bool {
    let subresource = wanted.split_once('/').map(|(_, subresource)| subresource);
    has(list, wanted)
        || subresource.is_some_and(|subresource| list.iter().any(|item| item.strip_prefix("*/") == Some(subresource)))
}

/// `/api/*` matches every path that starts with `/api/`.
pub(super) fn has_url(list: &[String], wanted: &str) -> bool {
    let matches = |item: &String| match item.strip_suffix('*') {
        Some(prefix) => wanted.starts_with(prefix),
        None => item == wanted,
    };
    list.iter().any(matches)
}

impl Rule {
    pub(in crate::auth) fn allows(&self, attributes: &Attributes) -> bool {
        if !has(&self.verbs, &attributes.verb) {
            return false;
        }
        if attributes.resource.is_empty() {
            return has_url(&self.urls, &attributes.path);
        }
        has(&self.api_groups, &attributes.group)
            && has_resource(&self.resources, &attributes.resource)
            && (self.resource_names.is_empty() || self.resource_names.contains(&attributes.name))
    }
}

/// Formats the rule as upstream's messages do.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [
            ("APIGroups", &self.api_groups),
            ("Resources", &self.resources),
            ("ResourceNames", &self.resource_names),
            ("NonResourceURLs", &self.urls),
            ("Verbs", &self.verbs),
        ];

        let formatted = lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(name, list)| {
            let items: Vec<String> = list.iter().map(|item| format!("{item:?}")).collect();
            format!("{name}:[{}]", items.join(" "))
        });

        write!(f, "{{{}}}", formatted.collect::<Vec<_>>().join(", "))
    }
}
