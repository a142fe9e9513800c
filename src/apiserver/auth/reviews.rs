//! Reviews, which are answered and never stored: `kubectl auth whoami` and `kubectl auth can-i`, and what services ask of others.

use super::{Access, Attributes, Decision, MASTERS, Rule, UserInfo};
use raftsman_api::reviews::REVIEWS;
use raftsman_api::status::{Cause, Status};
use raftsman_api::value::{At, set, set_default};
use raftsman_state::View;
use serde_json::{Value, json};

/// By what reviews are answered.
pub(crate) struct Judge<'a> {
    pub(crate) access: &'a Access,
    pub(crate) view: &'a View,
    /// Seconds since 1970.
    pub(crate) now: i64,
}

/// Answers a review; `None` if there is none of this group, plural and namespace.
pub(crate) fn review(
    judge: &Judge<'_>,
    group: &str,
    plural: &str,
    namespace: &str,
    user: &UserInfo,
    body: &Value,
) -> Option<Result<Value, Status>> {
    let info =
        REVIEWS.iter().find(|one| (one.group, one.plural, one.namespaced) == (group, plural, !namespace.is_empty()))?;
    Some(answer(judge, info.group, info.kind, info.plural, namespace, user, body))
}

fn answer(
    judge: &Judge<'_>,
    group: &str,
    kind: &str,
    plural: &str,
    namespace: &str,
    user: &UserInfo,
    body: &Value,
) -> Result<Value, Status> {
    let (mut answer, version) = (body.clone(), format!("{group}/v1"));
    if !answer.is_object() {
        return Err(Status::bad_request(format!("the body must be a {kind} as a JSON object")));
    }
    for (field, own) in [("apiVersion", version.as_str()), ("kind", kind)] {
        let given = body.text(field);
        if !given.is_empty() && given != own {
            return Err(Status::bad_request(format!("{field} is {given:?} where {own:?} is expected")));
        }
        set(&mut answer, field, own);
    }
    set_default(&mut answer, "metadata", json!({}));
    let invalid = |cause: Cause| Status::invalid(group, kind, "", vec![cause]);
    let status = match plural {
        "selfsubjectreviews" => json!({ "userInfo": user.to_json() }),
        "tokenreviews" if body.text("spec.token").is_empty() => {
            return Err(Status::bad_request("token is required for TokenReview in authentication"));
        }
        "tokenreviews" => token(judge, body),
        "selfsubjectrulesreviews" if body.text("spec.namespace").is_empty() => {
            return Err(Status::bad_request("no namespace on request"));
        }
        "selfsubjectrulesreviews" => rules(judge, user, body.text("spec.namespace")),
        "selfsubjectaccessreviews" => allowed(judge, user, &attributes(body).map_err(invalid)?),
        _ => {
            let asked = attributes(body).map_err(invalid)?;
            if asked.namespace != namespace && !namespace.is_empty() {
                let why = "must match metadata.namespace";
                return Err(invalid(Cause::invalid("spec.resourceAttributes.namespace", asked.namespace, why)));
            }
            allowed(judge, &subject(body).map_err(invalid)?, &asked)
        }
    };
    set(&mut answer, "status", status);
    Ok(answer)
}

fn allowed(judge: &Judge<'_>, user: &UserInfo, asked: &Attributes) -> Value {
    let (allowed, denied, reason) = match judge.access.decide(judge.view, user, asked) {
        Decision::Allowed(reason) => (true, false, reason),
        Decision::Denied(reason) => (false, true, reason),
        Decision::Unknown => (false, false, String::new()),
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

fn rules(judge: &Judge<'_>, user: &UserInfo, namespace: &str) -> Value {
    let mut rules = judge.access.rbac().rules(judge.view, user, namespace);
    if user.is_in(MASTERS) {
        let every = || vec!["*".to_owned()];
        rules.push(Rule { verbs: every(), api_groups: every(), resources: every(), ..Rule::default() });
        rules.push(Rule { verbs: every(), urls: every(), ..Rule::default() });
    }
    let (paths, resources): (Vec<_>, Vec<_>) = rules.into_iter().partition(|rule| !rule.urls.is_empty());
    json!({ "resourceRules": resources, "nonResourceRules": paths, "incomplete": false })
}

/// Whom a token proves to others that ask the cluster.
fn token(judge: &Judge<'_>, body: &Value) -> Value {
    let refused = |why: String| json!({ "user": {}, "error": why });
    let audiences = body.list("spec.audiences").iter().filter_map(Value::as_str);
    let mut audiences: Vec<String> = audiences.map(str::to_owned).collect();
    if audiences.is_empty() {
        audiences.push(judge.access.bearers().audience().to_owned());
    }
    match judge.access.bearers().user(body.text("spec.token"), &audiences, judge.view, judge.now) {
        Ok((user, meant)) => json!({ "authenticated": true, "user": user.to_json(), "audiences": meant }),
        Err(why) => refused(why),
    }
}

/// The user that the review is about: in the groups that it names, and no others.
fn subject(body: &Value) -> Result<UserInfo, Cause> {
    let user = UserInfo::of_review(body.at("spec"));
    if user.name.is_empty() && user.groups.is_empty() {
        return Err(Cause::invalid("spec.user", "", "at least one of user or group must be specified"));
    }
    Ok(user)
}

/// What the review asks for.
fn attributes(body: &Value) -> Result<Attributes, Cause> {
    let (resource, path) = (body.at("spec.resourceAttributes"), body.at("spec.nonResourceAttributes"));
    match (resource.is_null(), path.is_null()) {
        (true, true) => {
            let why = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            Err(Cause::invalid("spec.resourceAttributes", Value::Null, why))
        }
        (false, false) => {
            let why = "cannot be specified in combination with resourceAttributes";
            Err(Cause::invalid("spec.nonResourceAttributes", path.clone(), why))
        }
        (true, false) => {
            let of = |name: &str| path.text(name).to_owned();
            Ok(Attributes { verb: of("verb"), path: of("path"), ..Attributes::default() })
        }
        (false, true) => {
            let of = |name: &str| resource.text(name).to_owned();
            let part = of("subresource");
            let resource = if part.is_empty() { of("resource") } else { format!("{}/{part}", of("resource")) };
            let (verb, group, namespace, name) = (of("verb"), of("group"), of("namespace"), of("name"));
            Ok(Attributes { verb, group, resource, namespace, name, path: String::new() })
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use raftsman_api::reviews::GROUPS;

    fn asked(plural: &str, namespace: &str, spec: Value) -> Result<Value, Status> {
        let admin = UserInfo::new("admin", [MASTERS.to_owned()]);
        let group = if plural == "tokenreviews" { GROUPS[0] } else { GROUPS[1] };
        let (access, view) = (Access::new(&crate::config::ApiConfig::default()), View::default());
        let judge = Judge { access: &access, view: &view, now: 0 };
        review(&judge, group, plural, namespace, &admin, &json!({ "spec": spec })).unwrap()
    }

    #[test]
    fn others_are_judged_by_their_own_groups() {
        let pods = json!({ "verb": "get", "resource": "pods", "namespace": "x" });
        let allowed = |plural: &str, namespace: &str, spec: Value| {
            asked(plural, namespace, spec).map(|review| review["status"]["allowed"].as_bool().unwrap())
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
    fn without_a_key_a_token_is_nobodys() {
        let review = asked("tokenreviews", "", json!({ "token": "x" })).unwrap();
        assert_eq!((review["status"]["authenticated"].as_bool(), review["status"]["error"].is_string()), (None, true));
        assert_eq!(asked("tokenreviews", "", json!({})).unwrap_err().code, 400);
    }
}
