//! The audit policy file (`audit.k8s.io/v1 Policy`): what is recorded for which requests.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/apis/audit/validation/validation.go`.

use raftsman_apimachinery::format::dns_subdomain;
use serde::{Deserialize, Serialize};

/// Why a policy is invalid.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error(transparent)]
    Syntax(#[from] serde_yaml::Error),
    #[error("the file must be an audit.k8s.io/v1 Policy, not {api_version:?} {kind:?}")]
    OtherKind { api_version: String, kind: String },
    #[error("rules: a policy without rules records nothing")]
    NoRules,
    #[error("{}", problems.join("; "))]
    InvalidRules { problems: Vec<String> },
}

/// How much is recorded of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    None,
    /// The user, verb, resource and result.
    Metadata,
    /// Metadata and the request body.
    Request,
    /// Metadata, the request body and the response body.
    RequestResponse,
}

impl Level {
    pub const ALL: [Self; 4] = [Self::None, Self::Metadata, Self::Request, Self::RequestResponse];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Metadata => "Metadata",
            Self::Request => "Request",
            Self::RequestResponse => "RequestResponse",
        }
    }
}

/// When an event is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Before the request is handled.
    RequestReceived,
    /// When the response of a long-running request starts.
    ResponseStarted,
    /// When the response is complete.
    ResponseComplete,
    /// When the handler panicked.
    Panic,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Policy {
    api_version: String,
    kind: String,
    #[serde(rename = "metadata")]
    _metadata: serde::de::IgnoredAny,
    pub rules: Vec<Rule>,
    pub omit_stages: Vec<Stage>,
    pub omit_managed_fields: bool,
}

/// The first matching rule decides. An empty field matches every request.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rule {
    pub level: Level,
    #[serde(default)]
    pub users: Vec<String>,
    #[serde(default)]
    pub user_groups: Vec<String>,
    #[serde(default)]
    pub verbs: Vec<String>,
    #[serde(default)]
    pub resources: Vec<Resources>,
    #[serde(default)]
    pub namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    pub urls: Vec<String>,
    #[serde(default)]
    pub omit_stages: Vec<Stage>,
    #[serde(default)]
    pub omit_managed_fields: Option<bool>,
}

/// Resources of a group.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Resources {
    pub group: String,
    pub resources: Vec<String>,
    pub resource_names: Vec<String>,
}

impl Policy {
    /// Parses a policy in YAML or JSON.
    ///
    /// # Errors
    /// The policy is invalid. The message names the field.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        let policy: Self = serde_yaml::from_str(text)?;
        if policy.api_version != "audit.k8s.io/v1" || policy.kind != "Policy" {
            return Err(PolicyError::OtherKind { api_version: policy.api_version, kind: policy.kind });
        }
        if policy.rules.is_empty() {
            return Err(PolicyError::NoRules);
        }

        let problems = policy.rules.iter().enumerate().flat_map(|(index, rule)| {
            rule.problems().into_iter().map(move |problem| format!("rules[{index}].{problem}"))
        });
        let problems: Vec<String> = problems.collect();

        if problems.is_empty() { Ok(policy) } else { Err(PolicyError::InvalidRules { problems }) }
    }
}

impl Rule {
    /// The validation messages, each as `FIELD: MESSAGE`.
    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut add = |field: String, message: &str| problems.push(format!("{field}: {message}"));

        for (index, url) in self.urls.iter().enumerate().filter(|(_, url)| *url != "*") {
            let field = format!("nonResourceURLs[{index}]");
            if !url.starts_with('/') {
                add(field.clone(), "non-resource URL rules must begin with a '/' character");
            }
            if url.trim_end_matches('*').contains('*') || url.ends_with("**") {
                add(field, "non-resource URL wildcards '*' must be the final character of the rule");
            }
        }

        if !(self.urls.is_empty() || self.resources.is_empty() && self.namespaces.is_empty()) {
            add("nonResourceURLs".to_owned(), "rules cannot apply to both regular resources and non-resource URLs");
        }

        for (index, group_resources) in self.resources.iter().enumerate() {
            if !matches!(group_resources.group.as_str(), "" | "*") && !dns_subdomain(&group_resources.group).is_empty()
            {
                add(
                    format!("resources[{index}].group"),
                    &format!("{:?} is not a valid API group", group_resources.group),
                );
            }
            if !group_resources.resource_names.is_empty() && group_resources.resources.is_empty() {
                add(format!("resources[{index}].resourceNames"), "using resourceNames requires at least one resource");
            }
        }

        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_policy_and_names_field() {
        let with = |rule: &str| format!("{{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{rule}]}}");
        for (text, expected) in [
            ("{kind: Policy}".to_owned(), "must be an audit.k8s.io/v1 Policy"),
            (with(""), "without rules"),
            (with("{level: Some}"), "Some"),
            (with("{users: [a]}"), "level"),
            (with("{level: None, user: a}"), "user"),
            (
                with("{level: None}, {level: None, nonResourceURLs: [a]}"),
                "rules[1].nonResourceURLs[0]: non-resource URL rules",
            ),
            (with("{level: None, nonResourceURLs: ['/a*b']}"), "must be the final character"),
            (with("{level: None, nonResourceURLs: ['/a'], namespaces: [a]}"), "cannot apply to both"),
            (
                with("{level: None, resources: [{group: a.io/v1}]}"),
                "resources[0].group: \"a.io/v1\" is not a valid API group",
            ),
            (with("{level: None, resources: [{resourceNames: [a]}]}"), "requires at least one resource"),
        ] {
            let error = Policy::parse(&text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
