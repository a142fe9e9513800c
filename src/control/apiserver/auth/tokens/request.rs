//! The TokenRequest API (`serviceaccounts/NAME/token`): issues bound service account tokens.
//!
//! Mirrors Kubernetes' `pkg/registry/core/serviceaccount/storage/token.go`.

use super::claims::{Claims, ObjectRef, PrivateClaims};
use super::key_file::KeyFile;
use super::keys::TokenKeys;
use crate::audit;
use crate::write::Target;
use jiff::Timestamp;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::{At, set, set_default};
use raftsman_state::{Key, Object, Resource, View};
use serde_json::{Value, json};
use std::sync::Arc;

const MIN_EXPIRATION_SECS: i64 = 600;
const MAX_EXPIRATION_SECS: i64 = 1 << 32;
const DEFAULT_EXPIRATION_SECS: i64 = 3600;

/// The expiration that pods' token volumes request by default. Such tokens are extended to a year, for clients that
/// read their token file only once; `warnafter` holds the requested expiry.
pub(crate) const POD_TOKEN_EXPIRATION_SECS: i64 = 3607;
const EXTENDED_EXPIRATION_SECS: i64 = 365 * 24 * 3600;

pub(crate) struct IssueRequest<'a> {
    /// The service account.
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    /// A `TokenRequest`.
    pub(crate) body: &'a Value,
    /// Unix time in seconds.
    pub(crate) now: i64,
    /// The token ID (`jti`).
    pub(crate) id: String,
}

/// Completes a `TokenRequest` for the service account at `target`, as admission must see it.
///
/// # Errors
/// 400 if the body is not an object.
pub(crate) fn complete_request(target: &Target, mut body: Value) -> Result<Value, Status> {
    if !body.is_object() {
        return Err(Status::bad_request("the body must be a TokenRequest"));
    }

    set(&mut body, "apiVersion", "authentication.k8s.io/v1");
    set(&mut body, "kind", "TokenRequest");
    set(&mut body, "metadata", json!({ "name": target.name, "namespace": target.namespace }));
    set_default(&mut body, "spec.expirationSeconds", DEFAULT_EXPIRATION_SECS);

    Ok(body)
}

/// Issues a token that is valid from now on, and records its ID in the audit log.
///
/// # Errors
/// Those of [`issue`]; 503 while this master has no signing key.
pub(crate) fn issue_admitted(key_file: &KeyFile, view: &View, target: &Target, body: &Value) -> Result<Value, Status> {
    let Some(keys) = key_file.keys() else {
        return Err(Status::unavailable("this master has no service account signing key yet"));
    };

    let now = Timestamp::now().as_second();
    let id = uuid::Uuid::new_v4().to_string();
    let credential = format!("JTI={id}");

    let response =
        issue(&keys, view, IssueRequest { namespace: &target.namespace, name: &target.name, body, now, id })?;
    audit::annotate("authentication.kubernetes.io/issued-credential-id", credential);

    Ok(response)
}

/// Returns the `TokenRequest` with the token in its status.
///
/// # Errors
/// The service account or the bound object does not exist, or the expiration is out of range.
pub(super) fn issue(keys: &TokenKeys, view: &View, request: IssueRequest<'_>) -> Result<Value, Status> {
    let IssueRequest { namespace, name, body, now, id } = request;
    let account = find(view, "serviceaccounts", namespace, name)?;
    let seconds = expiration_seconds(body)?;

    let audiences: Vec<String> =
        body.list("spec.audiences").iter().filter_map(Value::as_str).map(str::to_owned).collect();
    let audiences = if audiences.is_empty() { vec![keys.issuer().to_owned()] } else { audiences };

    let mut bound = private_claims(view, account, body.at("spec.boundObjectRef"))?;
    let is_extended = bound.pod.is_some() && seconds == POD_TOKEN_EXPIRATION_SECS && audiences == [keys.issuer()];
    bound.warnafter = is_extended.then_some(now + seconds);
    let expires_at = now + if is_extended { EXTENDED_EXPIRATION_SECS } else { seconds };

    let claims = Claims {
        aud: audiences.clone(),
        exp: expires_at,
        iat: now,
        iss: keys.issuer().to_owned(),
        jti: id,
        kubernetes: bound,
        nbf: now,
        sub: format!("system:serviceaccount:{namespace}:{name}"),
    };
    let token = keys.sign(&claims).map_err(|error| Status::internal(error.to_string()))?;

    let mut response = body.clone();
    set(&mut response, "apiVersion", "authentication.k8s.io/v1");
    set(&mut response, "kind", "TokenRequest");
    set(&mut response, "metadata.name", name);
    set(&mut response, "metadata.namespace", namespace);
    set(&mut response, "metadata.uid", &*account.meta.uid);
    set(&mut response, "spec.audiences", audiences);
    set(&mut response, "spec.expirationSeconds", seconds);

    // Report the requested expiry, even for an extended token, so that clients refresh on time.
    let expiration = time::add_seconds(&format_unix(now), seconds).unwrap_or_default();
    set(&mut response, "status", json!({ "token": token, "expirationTimestamp": expiration }));

    Ok(response)
}

fn find<'a>(view: &'a View, plural: &str, namespace: &str, name: &str) -> Result<&'a Object, Status> {
    let object = view.get(&Key::new(&Resource::from(plural), namespace, name));
    object.map(Arc::as_ref).ok_or_else(|| Status::not_found("", plural, name))
}

/// The lifetime that a `TokenRequest` asks for, or a 422 if it is out of range.
fn expiration_seconds(body: &Value) -> Result<i64, Status> {
    let seconds = body.int("spec.expirationSeconds").unwrap_or(DEFAULT_EXPIRATION_SECS);
    let detail = match seconds {
        ..MIN_EXPIRATION_SECS => "may not specify a duration less than 10 minutes",
        MIN_EXPIRATION_SECS..=MAX_EXPIRATION_SECS => return Ok(seconds),
        _ => "may not specify a duration larger than 2^32 seconds",
    };

    let cause = Cause::invalid("spec.expirationSeconds", seconds, detail);
    Err(Status::invalid("authentication.k8s.io", "TokenRequest", "", vec![cause]))
}

/// The claims that tie a token to its account, and to the object of a `boundObjectRef` unless that is null.
fn private_claims(view: &View, account: &Object, reference: &Value) -> Result<PrivateClaims, Status> {
    let namespace = account.key.namespace();
    let name = account.key.name();
    let mut claims = PrivateClaims {
        namespace: namespace.to_owned(),
        serviceaccount: object_ref(account),
        ..PrivateClaims::default()
    };
    if reference.is_null() {
        return Ok(claims);
    }

    let kind = reference.text("kind");
    let bound_name = reference.text("name");
    let object = match kind {
        "Pod" => find(view, "pods", namespace, bound_name)?,
        "Secret" => find(view, "secrets", namespace, bound_name)?,
        "Node" => find(view, "nodes", "", bound_name)?,
        _ => {
            let message = format!("cannot bind token for serviceaccount {name:?} to object of type {kind:?}");
            return Err(Status::bad_request(message));
        }
    };

    let uid = reference.text("uid");
    if !uid.is_empty() && uid != &*object.meta.uid {
        let message = format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
        );
        return Err(Status::conflict("", &kind.to_lowercase(), bound_name, &message));
    }

    match kind {
        "Pod" => {
            let spec = pod_spec(object).unwrap_or_default();
            if spec.text("serviceAccountName") != name {
                let message = format!(
                    "cannot bind token for serviceaccount {name:?} to pod running with different serviceaccount name."
                );
                return Err(Status::bad_request(message));
            }

            claims.pod = Some(object_ref(object));
            claims.node = find(view, "nodes", "", spec.text("nodeName")).ok().map(object_ref);
        }
        "Secret" => claims.secret = Some(object_ref(object)),
        _ => claims.node = Some(object_ref(object)),
    }

    Ok(claims)
}

/// Decodes only a pod's spec; its managed fields and status are most of its size.
pub(super) fn pod_spec(pod: &Object) -> serde_json::Result<Value> {
    #[derive(serde::Deserialize)]
    struct Pod {
        #[serde(default)]
        spec: Value,
    }
    serde_json::from_slice::<Pod>(&pod.json()).map(|pod| pod.spec)
}

fn format_unix(seconds: i64) -> String {
    Timestamp::from_second(seconds).map(time::format_seconds).unwrap_or_default()
}

fn object_ref(object: &Object) -> ObjectRef {
    ObjectRef { name: object.key.name().to_owned(), uid: object.meta.uid.to_string() }
}
