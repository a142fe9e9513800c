//! The TokenRequest API (`serviceaccounts/NAME/token`): issues bound service account tokens.

use super::claims::{Claims, ObjectRef, PrivateClaims};
use super::keys::TokenKeys;
use crate::admission::Operation;
use crate::audit;
use crate::write::{Api, Caller, Target, WriteOptions};
use jiff::Timestamp;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::{At, set, set_default};
use raftsman_state::{Key, Object, Resource, View};
use serde_json::{Value, json};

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

impl Api {
    /// Admits a `TokenRequest` for the service account at `target` and issues the token.
    ///
    /// # Errors
    /// Any error of admission or [`issue`]; 503 while this master has no signing key.
    pub async fn create_token(
        &self,
        caller: &Caller,
        target: &Target,
        mut request: Value,
        options: &WriteOptions,
    ) -> Result<Value, Status> {
        if !request.is_object() {
            return Err(Status::bad_request("the body must be a TokenRequest"));
        }

        let namespace = target.namespace.as_str();
        let name = target.name.as_str();
        set(&mut request, "apiVersion", "authentication.k8s.io/v1");
        set(&mut request, "kind", "TokenRequest");
        set(&mut request, "metadata", json!({ "name": name, "namespace": namespace }));
        set_default(&mut request, "spec.expirationSeconds", DEFAULT_EXPIRATION_SECS);
        let request = self.admit(caller, Operation::Create, target, &request, options).await?;

        let Some(keys) = self.access.tokens() else {
            return Err(Status::unavailable("this master has no service account signing key yet"));
        };

        let now = Timestamp::now().as_second();
        let id = uuid::Uuid::new_v4().to_string();
        let credential = format!("JTI={id}");
        // Admission has just made a linearizable read, so this view is current.
        let response = issue(&keys, &self.store.view(), IssueRequest { namespace, name, body: &request, now, id })?;
        audit::annotate("authentication.kubernetes.io/issued-credential-id", credential);

        Ok(response)
    }
}

/// Returns the `TokenRequest` with the token in its status.
///
/// # Errors
/// The service account or the bound object does not exist, or the expiration is out of range.
pub(crate) fn issue(keys: &TokenKeys, view: &View, request: IssueRequest<'_>) -> Result<Value, Status> {
    let IssueRequest { namespace, name, body, now, id } = request;
    let find = |plural: &str, namespace: &str, name: &str| {
        let object = view.get(&Key::new(&Resource::from(plural), namespace, name));
        object.ok_or_else(|| Status::not_found("", plural, name))
    };
    let account = find("serviceaccounts", namespace, name)?;

    let seconds = body.int("spec.expirationSeconds").unwrap_or(DEFAULT_EXPIRATION_SECS);
    let invalid = |field: &str, value: Value, detail: &str| {
        Status::invalid("authentication.k8s.io", "TokenRequest", "", vec![Cause::invalid(field, value, detail)])
    };
    if seconds < MIN_EXPIRATION_SECS {
        let detail = "may not specify a duration less than 10 minutes";
        return Err(invalid("spec.expirationSeconds", seconds.into(), detail));
    }
    if seconds > MAX_EXPIRATION_SECS {
        let detail = "may not specify a duration larger than 2^32 seconds";
        return Err(invalid("spec.expirationSeconds", seconds.into(), detail));
    }

    let audiences: Vec<String> =
        body.list("spec.audiences").iter().filter_map(Value::as_str).map(str::to_owned).collect();
    let audiences = if audiences.is_empty() { vec![keys.issuer().to_owned()] } else { audiences };

    let mut bound = PrivateClaims {
        namespace: namespace.to_owned(),
        serviceaccount: object_ref(account),
        ..PrivateClaims::default()
    };

    let reference = body.at("spec.boundObjectRef");
    if !reference.is_null() {
        let kind = reference.text("kind");
        let bound_name = reference.text("name");
        let object = match kind {
            "Pod" => find("pods", namespace, bound_name)?,
            "Secret" => find("secrets", namespace, bound_name)?,
            "Node" => find("nodes", "", bound_name)?,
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

                bound.pod = Some(object_ref(object));
                bound.node = find("nodes", "", spec.text("nodeName")).ok().map(object_ref);
            }
            "Secret" => bound.secret = Some(object_ref(object)),
            _ => bound.node = Some(object_ref(object)),
        }
    }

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
    let token = keys.sign(&claims).map_err(Status::internal)?;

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

fn object_ref(object: &std::sync::Arc<Object>) -> ObjectRef {
    ObjectRef { name: object.key.name().to_owned(), uid: object.meta.uid.to_string() }
}
