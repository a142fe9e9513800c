//! The audit policy (`audit.k8s.io/v1 Policy`): what is recorded for which requests.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/audit/policy/checker.go`.

use super::request_info::RequestInfo;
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
pub(super) enum Level {
    None,
    /// The user, verb, resource and result.
    Metadata,
    /// Metadata and the request body.
    Request,
    /// Metadata, the request body and the response body.
    RequestResponse,
}

impl Level {
    pub(super) const ALL: [Self; 4] = [Self::None, Self::Metadata, Self::Request, Self::RequestResponse];

    pub(super) fn as_str(self) -> &'static str {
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
pub(super) enum Stage {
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
pub(super) struct Policy {
    api_version: String,
    kind: String,
    #[serde(rename = "metadata")]
    _metadata: serde::de::IgnoredAny,
    rules: Vec<Rule>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: bool,
}

/// The first matching rule decides. An empty field matches every request.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Level,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    user_groups: Vec<String>,
    #[serde(default)]
    verbs: Vec<String>,
    #[serde(default)]
    resources: Vec<Resources>,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    urls: Vec<String>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    #[serde(default)]
    omit_managed_fields: Option<bool>,
}

/// Resources of a group.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Resources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// The policy's decision for one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AuditSettings {
    pub(super) level: Level,
    pub(super) omit_stages: Vec<Stage>,
    pub(super) omit_managed_fields: bool,
}

impl Policy {
    /// Parses a policy in YAML or JSON.
    ///
    /// # Errors
    /// The policy is invalid. The message names the field.
    pub(super) fn parse(text: &str) -> Result<Self, PolicyError> {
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

    pub(super) fn evaluate(&self, request: &RequestInfo) -> AuditSettings {
        let rule = self.rules.iter().find(|rule| rule.matches(request));
        let (level, omit_stages, omit_managed_fields) = match rule {
            Some(rule) => (rule.level, rule.omit_stages.as_slice(), rule.omit_managed_fields),
            None => (Level::None, Default::default(), None),
        };
        AuditSettings {
            level,
            omit_stages: self.omit_stages.iter().chain(omit_stages).copied().collect(),
            omit_managed_fields: omit_managed_fields.unwrap_or(self.omit_managed_fields),
        }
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

    fn matches(&self, request: &RequestInfo) -> bool {
        let allows =
            |patterns: &[String], value: &str| patterns.is_empty() || patterns.iter().any(|pattern| pattern == value);

        let user = request.user.as_ref();
        let by_name = self.users.is_empty() || user.is_some_and(|user| allows(&self.users, &user.name));
        let by_group = self.user_groups.is_empty()
            || user.is_some_and(|user| user.groups.iter().any(|group| allows(&self.user_groups, group)));
        if !by_name || !by_group || !allows(&self.verbs, &request.verb) {
            return false;
        }

        if self.namespaces.is_empty() && self.resources.is_empty() {
            return self.urls.is_empty()
                || request.object.is_none() && self.urls.iter().any(|url| url_matches(url, &request.path));
        }

        let Some(object) = &request.object else { return false };
        if !allows(&self.namespaces, &object.namespace) {
            return false;
        }

        let resource = object.resource.as_str();
        let subresource = object.subresource.as_str();
        let resource_matches = |patterns: &String| match (patterns.as_str(), patterns.split_once('/')) {
            ("*", _) => true,
            (_, Some(("*", pattern))) => pattern == subresource && !subresource.is_empty(),
            (_, Some((pattern, "*"))) => pattern == resource,
            (_, Some((pattern, entry))) => pattern == resource && entry == subresource,
            (pattern, None) => pattern == resource && subresource.is_empty(),
        };
        self.resources.is_empty()
            || self.resources.iter().any(|entry| {
                (entry.group == "*" || entry.group == object.api_group)
                    && (entry.resources.is_empty()
                        || allows(&entry.resource_names, &object.name) && entry.resources.iter().any(resource_matches))
            })
    }
}

/// Whether a rule's URL, which may end with `*`, matches a path.
fn url_matches(url: &str, path: &str) -> bool {
    url == path || url.strip_suffix('*').is_some_and(|start| path.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::request_info::ObjectRef;
    use crate::auth::UserInfo;

    /// From upstream's documentation.
    const POLICY: &str = r#"
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
omitManagedFields: true
rules:
- level: RequestResponse
  resources: [{group: "", resources: ["pods"]}]
- level: Metadata
  resources: [{group: "", resources: ["pods/log", "pods/status"]}]
- level: None
  resources: [{group: "", resources: ["configmaps"], resourceNames: ["controller-leader"]}]
- level: None
  users: ["system:kube-proxy"]
  verbs: ["watch"]
  resources: [{group: "", resources: ["endpoints", "services"]}]
- level: None
  userGroups: ["system:authenticated"]
  nonResourceURLs: ["/api*", "/version"]
- level: Request
  omitManagedFields: false
  resources: [{group: "", resources: ["configmaps"]}]
  namespaces: ["kube-system"]
- level: Metadata
  resources: [{group: "", resources: ["secrets", "configmaps"]}]
- level: Request
  resources: [{group: ""}, {group: "extensions"}, {group: apps, resources: ["*/scale", "deployments/*"]}]
- level: Metadata
  omitStages: [ResponseStarted]
"#;

    fn request_info(verb: &str, group: &str, resource: &str, namespace: &str, name: &str) -> RequestInfo {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let text = str::to_owned;

        RequestInfo {
            verb: text(verb),
            user: Some(UserInfo::new("jane", [])),
            object: Some(ObjectRef {
                resource: text(resource),
                namespace: text(namespace),
                name: text(name),
                api_group: text(group),
                subresource: text(subresource),
                ..ObjectRef::default()
            }),
            ..RequestInfo::default()
        }
    }

    #[test]
    fn first_matching_rule_decides() {
        let policy = Policy::parse(POLICY).unwrap();
        let level = |request: &RequestInfo| policy.evaluate(request).level;

        for (verb, group, resource, namespace, name, expected) in [
            ("get", "", "pods", "a", "p", Level::RequestResponse),
            ("get", "", "pods/log", "a", "p", Level::Metadata),
            ("get", "", "pods/exec", "a", "p", Level::Request),
            ("get", "", "configmaps", "a", "controller-leader", Level::None),
            ("get", "", "configmaps", "kube-system", "x", Level::Request),
            ("get", "", "configmaps", "a", "x", Level::Metadata),
            ("watch", "", "services", "", "", Level::Request),
            // As upstream, `resource/*` also matches the resource itself.
            ("update", "apps", "deployments", "a", "x", Level::Request),
            ("update", "apps", "deployments/status", "a", "x", Level::Request),
            ("update", "apps", "statefulsets/scale", "a", "x", Level::Request),
            ("update", "apps", "statefulsets/status", "a", "x", Level::Metadata),
        ] {
            assert_eq!(
                level(&request_info(verb, group, resource, namespace, name)),
                expected,
                "{verb} {resource} {name}"
            );
        }

        let mut proxy = request_info("watch", "", "services", "", "");
        proxy.user = Some(UserInfo::new("system:kube-proxy", []));
        assert_eq!(level(&proxy), Level::None);

        let path =
            |path: &str, user: Option<UserInfo>| RequestInfo { path: path.to_owned(), user, ..RequestInfo::default() };
        assert_eq!(level(&path("/apis", Some(UserInfo::new("jane", [])))), Level::None);
        assert_eq!(level(&path("/versions", Some(UserInfo::new("jane", [])))), Level::Metadata);
        assert_eq!(level(&path("/version", None)), Level::Metadata);

        let last = policy.evaluate(&path("/x", None));
        assert_eq!(
            (last.omit_stages, last.omit_managed_fields),
            (vec![Stage::RequestReceived, Stage::ResponseStarted], true)
        );
        assert!(!policy.evaluate(&request_info("get", "", "configmaps", "kube-system", "x")).omit_managed_fields);
    }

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
