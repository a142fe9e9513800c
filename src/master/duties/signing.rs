//! Signs requests for certificates that somebody has approved, and forgets old ones.

use super::{ApiExecutor, tables};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use raftsman_api::certificates::POD_REQUESTS;
use raftsman_api::kind::Subresource;
use raftsman_api::value::At;
use raftsman_api::{meta, time};
use raftsman_controllers::{Action, Executor};
use raftsman_pki::{Authority, PkiError, Signer};
use raftsman_state::{Object, Resource};
use raftsman_store::border::Store;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const CONTROLLER: &str = "certificate-controller";
const REQUESTS: &str = "certificates.k8s.io/certificatesigningrequests";
/// Between two looks for old requests.
const EVERY: Duration = Duration::from_secs(600);
/// After the CA could not be read or a write has failed.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// A request that was answered is kept for an hour, as upstream does it.
const ANSWERED: i64 = 3600;
/// One that nobody has answered, for a day.
const PENDING: i64 = 24 * 3600;
/// A pod's, answered or not: its node has the answer by then, or asks anew.
const OF_A_POD: i64 = 15 * 60;

/// Signs with the cluster's authority.
pub struct Signing {
    pub store: Arc<dyn Store>,
    pub executor: Arc<ApiExecutor>,
    /// Where the authority's key is.
    pub pki: PathBuf,
}

impl Signing {
    /// Ends with the duties.
    pub async fn run(self) {
        loop {
            let view = self.store.view();
            let now = Timestamp::now();
            let (mut actions, mut delay) = (Vec::new(), EVERY);
            for object in view.list(&Resource::from(REQUESTS), None) {
                match plan(&self.pki, object, now) {
                    Ok(action) => actions.extend(action),
                    Err(error) => {
                        tracing::warn!(%error, request = object.key.name(), "cannot read the CA to sign a CSR; retrying");
                        delay = RETRY_DELAY;
                    }
                }
            }
            let old = view.list(&Resource::from(POD_REQUESTS), None).filter(|object| is_over(&object.json, now));
            actions.extend(old.map(|object| delete(object)));
            for action in actions {
                if let Err(error) = self.executor.execute(CONTROLLER, &action).await {
                    tracing::debug!(%error, %action, "not written");
                    delay = RETRY_DELAY;
                }
            }
            let _ = tokio::time::timeout(delay, tables::changed(&*self.store, &[REQUESTS], &view)).await;
        }
    }
}

/// What to write for a request.
///
/// # Errors
/// The CA in `pki` cannot be read. That is no fault of the request, and must not fail it: the condition `Failed` is final.
fn plan(pki: &Path, object: &Object, now: Timestamp) -> Result<Option<Action>, PkiError> {
    let Ok(request) = serde_json::from_slice::<Value>(&object.json) else { return Ok(None) };
    if is_old(&request, now) {
        return Ok(Some(delete(object)));
    }
    let Some(signer) = waits_for(&request) else { return Ok(None) };
    let signed = sign(signer, &Authority::load(pki)?, &request, now);
    let (key, revision) = (object.key.clone(), object.revision);
    let object = answered(request, signed, &time::seconds(now));
    Ok(Some(Action::Update { key, revision, object, part: Some(Subresource::Status) }))
}

fn delete(object: &Object) -> Action {
    let (uid, revision) = (object.meta.uid.clone(), Some(object.revision));
    Action::Delete { key: object.key.clone(), uid, revision, grace: None, propagation: None }
}

/// Of a pod's request.
fn is_over(request: &[u8], now: Timestamp) -> bool {
    let request: Value = serde_json::from_slice(request).unwrap_or_default();
    let made = time::parse(request.text("metadata.creationTimestamp"));
    made.is_some_and(|made| now.as_second() - made.as_second() > OF_A_POD)
}

/// Who is to sign a request now: it is approved, and has neither certificate nor refusal.
fn waits_for(request: &Value) -> Option<Signer> {
    let done = !request.text("status.certificate").is_empty()
        || ["Denied", "Failed"].iter().any(|kind| meta::condition_is_true(request, kind));
    let approved = meta::condition_is_true(request, "Approved");
    Signer::named(request.text("spec.signerName")).filter(|_| approved && !done)
}

fn is_old(request: &Value, now: Timestamp) -> bool {
    let older = |since: &str, seconds: i64| {
        since.parse::<Timestamp>().is_ok_and(|since| now.as_second() - since.as_second() > seconds)
    };
    let conditions = request.list("status.conditions");
    if conditions.is_empty() {
        return older(request.text("metadata.creationTimestamp"), PENDING);
    }
    // Approved and not yet signed: somebody else's signer may still come.
    let waits = meta::condition_is_true(request, "Approved") && request.text("status.certificate").is_empty();
    let kept = if waits && !meta::condition_is_true(request, "Failed") { PENDING } else { ANSWERED };
    conditions.iter().all(|one| older(one.text("lastUpdateTime"), kept))
}

fn sign(signer: Signer, authority: &Authority, request: &Value, now: Timestamp) -> Result<String, PkiError> {
    let pem = STANDARD.decode(request.text("spec.request")).unwrap_or_default();
    let usages: Vec<&str> = request.list("spec.usages").iter().filter_map(Value::as_str).collect();
    let seconds = request.int("spec.expirationSeconds").and_then(|seconds| u64::try_from(seconds).ok());
    let now = Duration::from_secs(now.as_second().unsigned_abs());
    signer.sign(authority, &String::from_utf8_lossy(&pem), &usages, seconds.map(Duration::from_secs), now)
}

fn answered(mut request: Value, signed: Result<String, PkiError>, now: &str) -> Value {
    match signed {
        Ok(certificate) => request["status"]["certificate"] = STANDARD.encode(certificate).into(),
        Err(error) => {
            let mut conditions = request.list("status.conditions").to_vec();
            conditions.push(json!({
                "type": "Failed", "status": "True", "reason": "SignerValidationFailure", "message": error.to_string(),
                "lastUpdateTime": now, "lastTransitionTime": now,
            }));
            request["status"]["conditions"] = conditions.into();
        }
    }
    request
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use raftsman_state::{Body, Key};

    fn request(approved: &str, certificate: &str) -> Value {
        let conditions = match approved {
            "" => json!([]),
            at => json!([{ "type": "Approved", "status": "True", "lastUpdateTime": at }]),
        };
        json!({
            "metadata": { "creationTimestamp": "2026-01-01T00:00:00Z" },
            "spec": { "signerName": "kubernetes.io/kube-apiserver-client" },
            "status": { "conditions": conditions, "certificate": certificate },
        })
    }

    #[test]
    fn what_is_approved_is_signed_once() {
        let at = "2026-01-01T00:00:00Z";
        assert_eq!(waits_for(&request("", "")), None);
        assert_eq!(waits_for(&request(at, "")), Some(Signer::Client));
        assert_eq!(waits_for(&request(at, "x")), None);
        let refused = PkiError::Certificate { subject: "the request".to_owned(), reason: "no".to_owned() };
        assert_eq!(waits_for(&answered(request(at, ""), Err(refused), at)), None, "a refusal is final");
    }

    #[test]
    fn a_request_waits_while_the_ca_cannot_be_read() {
        let (at, pki) = ("2026-01-01T00:00:00Z", tempfile::tempdir().unwrap());
        let key = Key::new(&Resource::from(REQUESTS), "", "r");
        let object = Object::new(key, Arc::default(), &Body::plain(request(at, "").to_string()), 1);
        let now = at.parse().unwrap();
        assert!(matches!(plan(pki.path(), &object, now), Err(PkiError::File { .. })));
        Authority::open(pki.path(), "local").unwrap();
        assert!(matches!(plan(pki.path(), &object, now), Ok(Some(Action::Update { .. }))));
    }

    #[test]
    fn requests_are_forgotten_an_hour_after_their_answer_or_after_a_day() {
        let at = "2026-01-01T00:00:00Z";
        let old = |request: &Value, now: &str| now.parse().is_ok_and(|now| is_old(request, now));
        assert!(!old(&request(at, "x"), "2026-01-01T01:00:00Z") && old(&request(at, "x"), "2026-01-01T01:00:01Z"));
        for waiting in [request("", ""), request(at, "")] {
            assert!(!old(&waiting, "2026-01-02T00:00:00Z") && old(&waiting, "2026-01-02T00:00:01Z"));
        }
    }
}
