//! The review APIs (TokenReview, SubjectAccessReview, SelfSubjectReview and their variants), which are evaluated and
//! never stored. They back `kubectl auth whoami`, `kubectl auth can-i` and delegated authentication and authorization.
//!
//! Mirrors Kubernetes' `pkg/registry/authentication/tokenreview/storage.go` and
//! `pkg/registry/authorization/subjectaccessreview/rest.go`.

use super::{Access, Attributes, Decision, MASTERS, Rule, UserInfo};
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::{At, set, set_default};
use raftsman_resources::reviews::REVIEWS;
use raftsman_state::View;
use serde_json::{Value, json};

/// The state that reviews are evaluated against.
pub(crate) struct ReviewContext<'a> {
    pub(crate) access: &'a Access,
    pub(crate) view: &'a View,
    /// Unix time in seconds.
    pub(crate) now: i64,
}

/// Evaluates a review; `None` if the group, plural and namespace name no review resource.
pub(crate) fn review(
    context: &ReviewContext<'_>,
    group: &str,
    plural: &str,
    namespace: &str,
    user: &UserInfo,
    body: &Value,
) -> Option<Result<Value, Status>> {
    let info = REVIEWS
        .iter()
        .find(|info| (info.group, info.plural, info.namespaced) == (group, plural, !namespace.is_empty()))?;
    Some(evaluate(context, info.group, info.kind, info.plural, namespace, user, body))
}

fn evaluate(
    context: &ReviewContext<'_>,
    group: &str,
    kind: &str,
    plural: &str,
    namespace: &str,
    user: &UserInfo,
    body: &Value,
) -> Result<Value, Status> {
    let mut response = body.clone();
    let version = format!("{group}/v1");
    if !response.is_object() {
        return Err(Status::bad_request(format!("the body must be a {kind} as a JSON object")));
    }

    for (field, expected) in [("apiVersion", version.as_str()), ("kind", kind)] {
        let given = body.text(field);
        if !given.is_empty() && given != expected {
            return Err(Status::bad_request(format!("{field} is {given:?} where {expected:?} is expected")));
        }
        set(&mut response, field, expected);
    }
    set_default(&mut response, "metadata", json!({}));

    let invalid = |cause: Cause| Status::invalid(group, kind, "", vec![cause]);
    let status = match plural {
        "selfsubjectreviews" => json!({ "userInfo": user.to_json() }),
        "tokenreviews" if body.text("spec.token").is_empty() => {
            return Err(Status::bad_request("token is required for TokenReview in authentication"));
        }
        "tokenreviews" => token_review_status(context, body),
        "selfsubjectrulesreviews" if body.text("spec.namespace").is_empty() => {
            return Err(Status::bad_request("no namespace on request"));
        }
        "selfsubjectrulesreviews" => rules_review_status(context, user, body.text("spec.namespace")),
        "selfsubjectaccessreviews" => access_review_status(context, user, &parse_attributes(body).map_err(invalid)?),
        _ => {
            let attributes = parse_attributes(body).map_err(invalid)?;
            if attributes.namespace != namespace && !namespace.is_empty() {
                let reason = "must match metadata.namespace";
                return Err(invalid(Cause::invalid("spec.resourceAttributes.namespace", attributes.namespace, reason)));
            }
            access_review_status(context, &subject(body).map_err(invalid)?, &attributes)
        }
    };

    set(&mut response, "status", status);
    Ok(response)
}

fn access_review_status(context: &ReviewContext<'_>, user: &UserInfo, attributes: &Attributes) -> Value {
    let (allowed, denied, reason) = match context.access.decide(context.view, user, attributes) {
        Decision::Allowed(reason) => (true, false, reason),
        Decision::Denied(reason) => (false, true, reason),
        Decision::NoOpinion => (false, false, String::new()),
    };

    let mut status = json!({ "allowed": allowed });
    if denied {
        status["denied"] = true.into();
    }
    if !reason.is_empty() {
        status["reason"] = reason.into();
    }

    status
}

fn rules_review_status(context: &ReviewContext<'_>, user: &UserInfo, namespace: &str) -> Value {
    let mut rules = context.access.rbac().rules(context.view, user, namespace);
    if user.is_in_group(MASTERS) {
        let wildcard = || vec!["*".to_owned()];
        rules.push(Rule { verbs: wildcard(), api_groups: wildcard(), resources: wildcard(), ..Rule::default() });
        rules.push(Rule { verbs: wildcard(), urls: wildcard(), ..Rule::default() });
    }
    let (paths, resources): (Vec<_>, Vec<_>) = rules.into_iter().partition(|rule| !rule.urls.is_empty());
    json!({ "resourceRules": resources, "nonResourceRules": paths, "incomplete": false })
}

/// Authenticates the token of a TokenReview.
fn token_review_status(context: &ReviewContext<'_>, body: &Value) -> Value {
    let audiences = body.list("spec.audiences").iter().filter_map(Value::as_str);
    let mut audiences: Vec<String> = audiences.map(str::to_owned).collect();
    if audiences.is_empty() {
        audiences.push(context.access.bearers().audience().to_owned());
    }

    match context.access.bearers().authenticate_for_audiences(
        body.text("spec.token"),
        &audiences,
        context.view,
        context.now,
    ) {
        Ok((user, matched)) => json!({ "authenticated": true, "user": user.to_json(), "audiences": matched }),
        Err(error) => json!({ "user": {}, "error": error.to_string() }),
    }
}

/// The user that the review is about, in exactly the groups that the review lists.
fn subject(body: &Value) -> Result<UserInfo, Cause> {
    let user = UserInfo::from_review_spec(body.at("spec"));
    if user.name.is_empty() && user.groups.is_empty() {
        return Err(Cause::invalid("spec.user", "", "at least one of user or group must be specified"));
    }
    Ok(user)
}

fn parse_attributes(body: &Value) -> Result<Attributes, Cause> {
    let resource = body.at("spec.resourceAttributes");
    let path = body.at("spec.nonResourceAttributes");

    match (resource.is_null(), path.is_null()) {
        (true, true) => {
            let reason = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            Err(Cause::invalid("spec.resourceAttributes", Value::Null, reason))
        }
        (false, false) => {
            let reason = "cannot be specified in combination with resourceAttributes";
            Err(Cause::invalid("spec.nonResourceAttributes", path.clone(), reason))
        }
        (true, false) => {
            let field = |name: &str| path.text(name).to_owned();
            Ok(Attributes { verb: field("verb"), path: field("path"), ..Attributes::default() })
        }
        (false, true) => {
            let field = |name: &str| resource.text(name).to_owned();
            let subresource = field("subresource");
            let resource =
                if subresource.is_empty() { field("resource") } else { format!("{}/{subresource}", field("resource")) };

            let verb = field("verb");
            let group = field("group");
            let namespace = field("namespace");
            let name = field("name");
            Ok(Attributes { verb, group, resource, namespace, name, path: String::new() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_resources::reviews::{AUTHENTICATION, AUTHORIZATION};

    fn run_review(plural: &str, namespace: &str, spec: Value) -> Result<Value, Status> {
        let admin = UserInfo::new("admin", [MASTERS.to_owned()]);
        let group = if plural == "tokenreviews" { AUTHENTICATION } else { AUTHORIZATION };
        let access = Access::new(&crate::config::ApiConfig::default());
        let view = View::default();
        let context = ReviewContext { access: &access, view: &view, now: 0 };
        review(&context, group, plural, namespace, &admin, &json!({ "spec": spec })).unwrap()
    }

    #[test]
    fn subject_is_authorized_by_its_own_groups() {
        let pods = json!({ "verb": "get", "resource": "pods", "namespace": "x" });
        let allowed = |plural: &str, namespace: &str, spec: Value| {
            run_review(plural, namespace, spec).map(|review| review["status"]["allowed"].as_bool().unwrap())
        };
        let jane = json!({ "user": "jane", "resourceAttributes": pods });
        let master = json!({ "groups": [MASTERS], "resourceAttributes": pods });

        assert!(!allowed("subjectaccessreviews", "", jane.clone()).unwrap());
        assert!(allowed("subjectaccessreviews", "", master).unwrap());
        assert!(allowed("selfsubjectaccessreviews", "", jane.clone()).unwrap());
        assert!(!allowed("localsubjectaccessreviews", "x", jane.clone()).unwrap());

        assert_eq!(allowed("localsubjectaccessreviews", "y", jane).unwrap_err().code, 422);
        assert_eq!(allowed("subjectaccessreviews", "", json!({ "resourceAttributes": pods })).unwrap_err().code, 422);
        assert_eq!(allowed("selfsubjectaccessreviews", "", json!({})).unwrap_err().code, 422);
    }

    #[test]
    fn token_review_fails_without_signing_key() {
        let review = run_review("tokenreviews", "", json!({ "token": "x" })).unwrap();
        assert_eq!((review["status"]["authenticated"].as_bool(), review["status"]["error"].is_string()), (None, true));
        assert_eq!(run_review("tokenreviews", "", json!({})).unwrap_err().code, 400);
    }
}
