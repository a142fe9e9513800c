//! `serviceaccounts/NAME/token`: a new token, as a plan over the state.

use super::claims::{Bound, Claims, Named};
use super::keys::TokenKeys;
use crate::admission::Operation;
use crate::audit;
use crate::write::{Api, Caller, Target, WriteOptions};
use jiff::Timestamp;
use raftsman_api::status::{Cause, Status};
use raftsman_api::time;
use raftsman_api::value::{At, set, set_default};
use raftsman_state::{Key, Object, Resource, View};
use serde_json::{Value, json};

const LEAST: i64 = 600;
const MOST: i64 = 1 << 32;
const USUAL: i64 = 3600;

/// What pods' volumes ask for when nobody said how long: such tokens are good for a year, for clients that read their file only
/// once, and say from when on that shows.
pub(crate) const OF_PODS: i64 = 3607;
const YEAR: i64 = 365 * 24 * 3600;

/// What is asked, and when.
pub(crate) struct Requested<'a> {
    /// The service account.
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    /// A `TokenRequest`.
    pub(crate) body: &'a Value,
    /// Seconds since 1970.
    pub(crate) now: i64,
    /// The token's own.
    pub(crate) id: String,
}

impl Api {
    /// Admits a `TokenRequest` for the service account at `target`, and answers it.
    ///
    /// # Errors
    /// What admission or [`issue`] refuses; 503 while this master has no key.
    pub(crate) async fn create_token(
        &self,
        caller: &Caller,
        target: &Target,
        mut request: Value,
        options: &WriteOptions,
    ) -> Result<Value, Status> {
        if !request.is_object() {
            return Err(Status::bad_request("the body must be a TokenRequest"));
        }
        let (namespace, name) = (target.namespace.as_str(), target.name.as_str());
        set(&mut request, "apiVersion", "authentication.k8s.io/v1");
        set(&mut request, "kind", "TokenRequest");
        set(&mut request, "metadata", json!({ "name": name, "namespace": namespace }));
        set_default(&mut request, "spec.expirationSeconds", USUAL);
        let request = self.admit(caller, Operation::Create, target, &request, options).await?;
        let Some(keys) = self.access.tokens() else {
            return Err(Status::unavailable("this master has no key for service accounts' tokens yet"));
        };
        let (now, id) = (Timestamp::now().as_second(), uuid::Uuid::new_v4().to_string());
        let credential = format!("JTI={id}");
        // Admission has just made a linearizable read, so this view is current.
        let response = issue(keys, &self.store.view(), Requested { namespace, name, body: &request, now, id })?;
        audit::annotate("authentication.kubernetes.io/issued-credential-id", credential);
        Ok(response)
    }
}

/// Answers with the `TokenRequest` and its token.
///
/// # Errors
/// The service account or what the token is to be bound to is not there; the time is out of bounds.
pub(crate) fn issue(keys: &TokenKeys, view: &View, asked: Requested<'_>) -> Result<Value, Status> {
    let Requested { namespace, name, body, now, id } = asked;
    let find = |plural: &str, namespace: &str, name: &str| {
        let found = view.get(&Key::new(&Resource::from(plural), namespace, name));
        found.ok_or_else(|| Status::not_found("", plural, name))
    };
    let account = find("serviceaccounts", namespace, name)?;
    let seconds = body.int("spec.expirationSeconds").unwrap_or(USUAL);
    let refused = |field: &str, value: Value, detail: &str| {
        Status::invalid("authentication.k8s.io", "TokenRequest", "", vec![Cause::invalid(field, value, detail)])
    };
    if seconds < LEAST {
        let detail = "may not specify a duration less than 10 minutes";
        return Err(refused("spec.expirationSeconds", seconds.into(), detail));
    }
    if seconds > MOST {
        let detail = "may not specify a duration larger than 2^32 seconds";
        return Err(refused("spec.expirationSeconds", seconds.into(), detail));
    }
    let audiences: Vec<String> =
        body.list("spec.audiences").iter().filter_map(Value::as_str).map(str::to_owned).collect();
    let audiences = if audiences.is_empty() { vec![keys.issuer().to_owned()] } else { audiences };

    let mut bound = Bound { namespace: namespace.to_owned(), serviceaccount: named(account), ..Bound::default() };
    let reference = body.at("spec.boundObjectRef");
    if !reference.is_null() {
        let (kind, to) = (reference.text("kind"), reference.text("name"));
        let object = match kind {
            "Pod" => find("pods", namespace, to)?,
            "Secret" => find("secrets", namespace, to)?,
            "Node" => find("nodes", "", to)?,
            _ => {
                let why = format!("cannot bind token for serviceaccount {name:?} to object of type {kind:?}");
                return Err(Status::bad_request(why));
            }
        };
        let uid = reference.text("uid");
        if !uid.is_empty() && uid != &*object.meta.uid {
            let why = format!(
                "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
            );
            return Err(Status::conflict("", &kind.to_lowercase(), to, &why));
        }
        match kind {
            "Pod" => {
                let pod: Value = serde_json::from_slice(&object.json).unwrap_or_default();
                if pod.text("spec.serviceAccountName") != name {
                    let why = format!(
                        "cannot bind token for serviceaccount {name:?} to pod running with different serviceaccount name."
                    );
                    return Err(Status::bad_request(why));
                }
                bound.pod = Some(named(object));
                bound.node = find("nodes", "", pod.text("spec.nodeName")).ok().map(named);
            }
            "Secret" => bound.secret = Some(named(object)),
            _ => bound.node = Some(named(object)),
        }
    }
    let of_pod = bound.pod.is_some() && seconds == OF_PODS && audiences == [keys.issuer()];
    bound.warnafter = of_pod.then_some(now + seconds);
    let end = now + if of_pod { YEAR } else { seconds };
    let claims = Claims {
        aud: audiences.clone(),
        exp: end,
        iat: now,
        iss: keys.issuer().to_owned(),
        jti: id,
        kubernetes: bound,
        nbf: now,
        sub: format!("system:serviceaccount:{namespace}:{name}"),
    };
    let token = keys.sign(&claims).map_err(Status::internal)?;
    let mut answer = body.clone();
    set(&mut answer, "apiVersion", "authentication.k8s.io/v1");
    set(&mut answer, "kind", "TokenRequest");
    set(&mut answer, "metadata.name", name);
    set(&mut answer, "metadata.namespace", namespace);
    set(&mut answer, "metadata.uid", &*account.meta.uid);
    set(&mut answer, "spec.audiences", audiences);
    set(&mut answer, "spec.expirationSeconds", seconds);
    // Clients learn when to ask again from the time that they asked for.
    let shown = time::after(&at(now), seconds).unwrap_or_default();
    set(&mut answer, "status", json!({ "token": token, "expirationTimestamp": shown }));
    Ok(answer)
}

fn at(seconds: i64) -> String {
    Timestamp::from_second(seconds).map(time::seconds).unwrap_or_default()
}

fn named(object: &std::sync::Arc<Object>) -> Named {
    Named { name: object.key.name().to_owned(), uid: object.meta.uid.to_string() }
}
