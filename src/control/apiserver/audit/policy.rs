//! Matches a request against the rules of the audit policy.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/audit/policy/checker.go`.

use super::request_info::RequestInfo;
use raftsman_config::audit_policy::{Level, Policy, Rule, Stage};

/// The policy's decision for one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AuditSettings {
    pub(super) level: Level,
    pub(super) omit_stages: Vec<Stage>,
    pub(super) omit_managed_fields: bool,
}

pub(super) fn evaluate(policy: &Policy, request: &RequestInfo) -> AuditSettings {
    let rule = policy.rules.iter().find(|rule| matches(rule, request));
    let rule_omit_stages = rule.iter().flat_map(|rule| &rule.omit_stages);

    AuditSettings {
        level: rule.map_or(Level::None, |rule| rule.level),
        omit_stages: policy.omit_stages.iter().chain(rule_omit_stages).copied().collect(),
        omit_managed_fields: rule.and_then(|rule| rule.omit_managed_fields).unwrap_or(policy.omit_managed_fields),
    }
}

fn matches(rule: &Rule, request: &RequestInfo) -> bool {
    let allows =
        |patterns: &[String], value: &str| patterns.is_empty() || patterns.iter().any(|pattern| pattern == value);

    let user = request.user.as_ref();
    let by_name = rule.users.is_empty() || user.is_some_and(|user| allows(&rule.users, &user.name));
    let by_group = rule.user_groups.is_empty()
        || user.is_some_and(|user| user.groups.iter().any(|group| allows(&rule.user_groups, group)));
    if !by_name || !by_group || !allows(&rule.verbs, &request.verb) {
        return false;
    }

    if rule.namespaces.is_empty() && rule.resources.is_empty() {
        return rule.urls.is_empty()
            || request.object.is_none() && rule.urls.iter().any(|url| url_matches(url, &request.path));
    }

    let Some(object) = &request.object else { return false };
    if !allows(&rule.namespaces, &object.namespace) {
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
    rule.resources.is_empty()
        || rule.resources.iter().any(|entry| {
            (entry.group == "*" || entry.group == object.api_group)
                && (entry.resources.is_empty()
                    || allows(&entry.resource_names, &object.name) && entry.resources.iter().any(resource_matches))
        })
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
        let level = |request: &RequestInfo| evaluate(&policy, request).level;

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

        let last = evaluate(&policy, &path("/x", None));
        assert_eq!(
            (last.omit_stages, last.omit_managed_fields),
            (vec![Stage::RequestReceived, Stage::ResponseStarted], true)
        );
        assert!(!evaluate(&policy, &request_info("get", "", "configmaps", "kube-system", "x")).omit_managed_fields);
    }
}
