//! User impersonation (`kubectl --as`).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/filters/impersonation/impersonation.go`.

use super::user::{ServiceAccountName, split_service_account};
use super::{Attributes, UserInfo};
use http::HeaderMap;
use percent_encoding::percent_decode_str;
use raftsman_apimachinery::status::Status;

const HEADER_PREFIX: &str = "impersonate-";
const EXTRA_HEADER_PREFIX: &str = "impersonate-extra-";

/// The user to impersonate; `None` without impersonation headers. Calls `authorize` for each name, group and other
/// value.
///
/// # Errors
/// Impersonation is not allowed, or `Impersonate-User` is missing.
pub(crate) fn impersonated_user(
    headers: &HeaderMap,
    authorize: impl Fn(&Attributes) -> Result<(), Status>,
) -> Result<Option<UserInfo>, Status> {
    if !headers.keys().any(|name| name.as_str().starts_with(HEADER_PREFIX)) {
        return Ok(None);
    }

    let header_values = |name: &str| -> Vec<String> {
        let values = headers.get_all(name).iter();
        values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
    };
    let name = header_values("impersonate-user").into_iter().next().unwrap_or_default();
    if name.is_empty() {
        return Err(Status::bad_request("impersonation headers require an Impersonate-User header"));
    }

    let check = |group: &str, resource: &str, namespace: &str, name: &str| {
        let text = str::to_owned;
        authorize(&Attributes {
            verb: text("impersonate"),
            group: text(group),
            resource: text(resource),
            namespace: text(namespace),
            name: text(name),
            path: String::new(),
        })
    };

    match split_service_account(&name) {
        Some(ServiceAccountName { namespace, name: account }) => check("", "serviceaccounts", namespace, account)?,
        None => check("", "users", "", &name)?,
    }

    let groups = header_values("impersonate-group");
    for group in &groups {
        check("", "groups", "", group)?;
    }

    // Only a service account's name implies groups. For other users, each group must be authorized.
    let implied = groups.is_empty() && split_service_account(&name).is_some();
    let mut user = if implied { UserInfo::named(&*name) } else { UserInfo::new(&*name, groups) };
    if user.is_anonymous() {
        user = UserInfo::anonymous();
    }

    if let Some(uid) = header_values("impersonate-uid").into_iter().next() {
        check("authentication.k8s.io", "uids", "", &uid)?;
        user.uid = uid;
    }

    for header in headers.keys() {
        let Some(key) = header.as_str().strip_prefix(EXTRA_HEADER_PREFIX) else { continue };
        let key = percent_decode_str(key).decode_utf8_lossy().into_owned();
        let values = header_values(header.as_str());
        for value in &values {
            check("authentication.k8s.io", &format!("userextras/{key}"), "", value)?;
        }
        user.extra.insert(key, values);
    }

    Ok(Some(user))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, HeaderValue};
    use std::cell::RefCell;

    fn headers(all: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        all.iter().map(pair).collect()
    }

    #[test]
    fn authorizes_each_impersonated_value() {
        let checked = RefCell::new(Vec::new());
        let authorize = |attributes: &Attributes| {
            checked.borrow_mut().push(format!("{} {}/{}", attributes.resource, attributes.namespace, attributes.name));
            Ok(())
        };

        assert_eq!(impersonated_user(&headers(&[("accept", "x")]), authorize).unwrap(), None);

        let claimed =
            headers(&[("impersonate-user", "jane"), ("impersonate-group", "people"), ("impersonate-extra-a%2fb", "c")]);
        let jane = impersonated_user(&claimed, authorize).unwrap().unwrap();
        assert_eq!(jane.groups, ["people", "system:authenticated"]);
        assert_eq!(jane.extra["a/b"], ["c"]);
        assert_eq!(*checked.borrow(), ["users /jane", "groups /people", "userextras/a/b /c"]);

        checked.borrow_mut().clear();
        let account = headers(&[("impersonate-user", "system:serviceaccount:a:b")]);
        assert!(impersonated_user(&account, authorize).unwrap().unwrap().is_in_group("system:serviceaccounts:a"));
        assert_eq!(*checked.borrow(), ["serviceaccounts a/b"]);

        assert_eq!(impersonated_user(&headers(&[("impersonate-group", "x")]), authorize).unwrap_err().code, 400);
        let deny = |_: &Attributes| Err(Status::bad_request("no"));
        assert!(impersonated_user(&claimed, deny).is_err());
    }
}
