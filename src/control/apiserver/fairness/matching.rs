//! FlowSchema rules, precompiled for matching against every request.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/rule.go`.

use crate::auth::UserInfo;
use k8s_openapi::api::flowcontrol::v1 as flow;

/// A request as flow schemas see it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestDigest<'a> {
    pub user: &'a UserInfo,
    pub verb: &'a str,
    pub target: RequestTarget<'a>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum RequestTarget<'a> {
    /// A resource in a namespace, or cluster-wide if the namespace is empty.
    Resource { group: &'a str, plural: &'a str, subresource: &'a str, namespace: &'a str },
    /// A non-resource URL.
    Path(&'a str),
}

/// A list of patterns in which `*` matches everything.
#[derive(Debug, Default)]
struct Patterns {
    has_wildcard: bool,
    patterns: Vec<String>,
}

impl From<Vec<String>> for Patterns {
    fn from(patterns: Vec<String>) -> Self {
        Self { has_wildcard: patterns.iter().any(|pattern| pattern == "*"), patterns }
    }
}

impl Patterns {
    fn matches(&self, predicate: impl Fn(&str) -> bool) -> bool {
        self.has_wildcard || self.patterns.iter().any(|pattern| predicate(pattern))
    }
}

#[derive(Debug)]
enum Subject {
    Any,
    User(String),
    Group(String),
    /// All service accounts of a namespace, by the prefix of their user names.
    ServiceAccounts(String),
}

impl Subject {
    fn from_api(subject: flow::Subject) -> Option<Self> {
        let account = subject.service_account.map(|account| (account.namespace, account.name));
        Some(match (subject.user, subject.group, account) {
            (Some(user), ..) if user.name == "*" => Self::Any,
            (Some(user), ..) => Self::User(user.name),
            (_, Some(group), _) if group.name == "*" => Self::Any,
            (_, Some(group), _) => Self::Group(group.name),
            (.., Some((namespace, name))) if name == "*" => {
                Self::ServiceAccounts(UserInfo::service_account(&namespace, "").name)
            }
            (.., Some((namespace, name))) => Self::User(UserInfo::service_account(&namespace, &name).name),
            _ => return None,
        })
    }

    fn matches(&self, user: &UserInfo) -> bool {
        match self {
            Self::Any => true,
            Self::User(name) => *name == user.name,
            Self::Group(name) => user.is_in_group(name),
            Self::ServiceAccounts(prefix) => user.name.starts_with(prefix),
        }
    }
}

#[derive(Debug)]
struct ResourceRule {
    verbs: Patterns,
    groups: Patterns,
    resources: Patterns,
    namespaces: Patterns,
    cluster_scope: bool,
}

#[derive(Debug)]
struct NonResourceRule {
    verbs: Patterns,
    paths: Patterns,
}

/// A `PolicyRulesWithSubjects`: which requests of which users match.
#[derive(Debug)]
pub(super) struct Rule {
    subjects: Vec<Subject>,
    resource_rules: Vec<ResourceRule>,
    non_resource_rules: Vec<NonResourceRule>,
}

impl From<flow::PolicyRulesWithSubjects> for Rule {
    fn from(rule: flow::PolicyRulesWithSubjects) -> Self {
        let objects = rule.resource_rules.unwrap_or_default().into_iter().map(|rule| ResourceRule {
            verbs: rule.verbs.into(),
            groups: rule.api_groups.into(),
            resources: rule.resources.into(),
            namespaces: rule.namespaces.unwrap_or_default().into(),
            cluster_scope: rule.cluster_scope.unwrap_or(false),
        });
        let paths = rule.non_resource_rules.unwrap_or_default().into_iter();

        Self {
            subjects: rule.subjects.into_iter().filter_map(Subject::from_api).collect(),
            resource_rules: objects.collect(),
            non_resource_rules: paths
                .map(|rule| NonResourceRule { verbs: rule.verbs.into(), paths: rule.non_resource_urls.into() })
                .collect(),
        }
    }
}

/// `pods/log` matches the subresource `log` of `pods`.
fn resource_matches(pattern: &str, plural: &str, subresource: &str) -> bool {
    match pattern.strip_prefix(plural) {
        Some("") => subresource.is_empty(),
        Some(rest) => !subresource.is_empty() && rest.strip_prefix('/') == Some(subresource),
        None => false,
    }
}

/// `/healthz` and `/healthz/*` also match the paths below them.
fn path_matches(pattern: &str, path: &str) -> bool {
    let is_below = |prefix: &str| path.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('/'));
    pattern == path || is_below(pattern.strip_suffix('*').unwrap_or(pattern).trim_end_matches('/'))
}

impl Rule {
    pub(super) fn matches(&self, request: &RequestDigest<'_>) -> bool {
        let verb = |verbs: &Patterns| verbs.matches(|pattern| pattern == request.verb);

        self.subjects.iter().any(|subject| subject.matches(request.user))
            && match request.target {
                RequestTarget::Resource { group, plural, subresource, namespace } => {
                    self.resource_rules.iter().any(|rule| {
                        let scope_matches = match namespace {
                            "" => rule.cluster_scope,
                            namespace => rule.namespaces.matches(|pattern| pattern == namespace),
                        };
                        scope_matches
                            && verb(&rule.verbs)
                            && rule.groups.matches(|pattern| pattern == group)
                            && rule.resources.matches(|pattern| resource_matches(pattern, plural, subresource))
                    })
                }
                RequestTarget::Path(path) => self
                    .non_resource_rules
                    .iter()
                    .any(|rule| verb(&rule.verbs) && rule.paths.matches(|pattern| path_matches(pattern, path))),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_resource_and_path_patterns() {
        assert!(resource_matches("pods", "pods", "") && resource_matches("pods/log", "pods", "log"));
        for (pattern, plural, subresource) in
            [("pods", "pods", "log"), ("pods/log", "pods", ""), ("podsets", "pods", ""), ("pods", "podsets", "")]
        {
            assert!(!resource_matches(pattern, plural, subresource), "{pattern} {plural} {subresource}");
        }

        assert!(
            path_matches("/healthz", "/healthz/ping")
                && path_matches("/apis/*", "/apis/apps")
                && path_matches("/", "/")
        );
        assert!(!path_matches("/healthz", "/healthzz") && !path_matches("/api/*", "/apis"));
    }
}
