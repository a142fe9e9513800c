//! The audit record of one request (upstream's `AuditContext`). It starts with the request, collects details while the
//! request is handled, and emits the final event when dropped.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/audit/context.go`.

use super::event::{Collected, Entry, Request, ResponseInfo};
use super::request_info::{RequestInfo, source_ips, user_agent};
use super::{Auditor, Panicked};
use crate::auth::{Attributes, AuthnError, Decision, UserInfo};
use crate::http::{Body, HttpResponse};
use bytes::Bytes;
use futures::future::Either;
use futures::{FutureExt as _, StreamExt as _};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use http_body_util::BodyExt as _;
use jiff::Timestamp;
use parking_lot::Mutex;
use raftsman_apimachinery::time;
use raftsman_config::audit_policy::{Level, Stage};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::task::futures::TaskLocalFuture;

/// Identifies a request in the log and to the client.
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// Annotation keys for the authorization decision and its reason.
const DECISION: &str = "authorization.k8s.io/decision";
const REASON: &str = "authorization.k8s.io/reason";
/// When only the response's Status is needed, larger bodies are assumed not to be one.
const MAX_STATUS_BYTES: usize = 64 * 1024;

tokio::task_local! {
    /// The record of the request that this task handles.
    static RECORD: Arc<Record>;
}

pub(crate) struct Record {
    auditor: Arc<Auditor>,
    request: Arc<Request>,
    collected: Mutex<Collected>,
}

fn now() -> Timestamp {
    time::from_system(SystemTime::now())
}

fn header_text(headers: &HeaderMap, name: HeaderName) -> String {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

impl Record {
    /// Starts a record, if the policy audits this request.
    pub(super) fn begin(
        auditor: &Arc<Auditor>,
        head: &Parts,
        user: &Result<UserInfo, AuthnError>,
    ) -> Option<Arc<Self>> {
        let info = RequestInfo::from_head(head, user.as_ref().ok().cloned());
        let settings = super::policy::evaluate(&auditor.policy, &info);
        auditor.metrics.record_level(settings.level);
        if settings.level == Level::None {
            return None;
        }

        let id = Some(header_text(&head.headers, AUDIT_ID)).filter(|id| !id.is_empty());
        let request = Request {
            id: id.unwrap_or_else(|| uuid::Uuid::new_v4().to_string()),
            uri: head.uri.path_and_query().map_or("/", |uri| uri.as_str()).to_owned(),
            user_agent: user_agent(&head.headers),
            source_ips: source_ips(&head.headers, head.extensions.get::<SocketAddr>().copied()),
            content_type: header_text(&head.headers, CONTENT_TYPE),
            received: now(),
            info,
            settings,
        };

        let record =
            Arc::new(Self { auditor: auditor.clone(), request: Arc::new(request), collected: Mutex::default() });
        if record.request.info.user.is_some() {
            record.emit(Stage::RequestReceived);
        }
        Some(record)
    }

    fn emit(&self, stage: Stage) {
        if !self.request.settings.omit_stages.contains(&stage) {
            let time = if stage == Stage::RequestReceived { self.request.received } else { now() };
            self.auditor.emit(Entry {
                request: self.request.clone(),
                collected: self.collected.lock().clone(),
                stage,
                time,
            });
        }
    }

    /// Records the start of the response and sets its `Audit-ID` header. A streamed body keeps the record alive until
    /// it ends.
    pub(crate) fn on_response(self: Arc<Self>, response: &mut HttpResponse) {
        if let Ok(id) = HeaderValue::from_bytes(self.request.id.as_bytes()) {
            response.headers_mut().entry(AUDIT_ID).or_insert(id);
        }

        let code = response.status();
        let info = &self.request.info;
        let logs_body = self.request.settings.level == Level::RequestResponse;
        // Errors and deletes respond with a Status, which is always part of the event.
        let has_status = code.as_u16() >= 400 || info.verb.starts_with("delete");
        let body = match response.body() {
            Body::Buffered(full) if logs_body || has_status => {
                let bytes = full.clone().collect().now_or_never().and_then(Result::ok).map(|body| body.to_bytes());
                bytes.filter(|bytes| info.object.is_some() && logs_body || bytes.len() <= MAX_STATUS_BYTES)
            }
            _ => None,
        };

        let panic = response.extensions_mut().remove::<Panicked>().map(|Panicked(message)| message);
        self.collected.lock().response = Some(ResponseInfo {
            code: code.as_u16(),
            body,
            content_type: header_text(response.headers(), CONTENT_TYPE),
            gzipped: response.headers().contains_key(CONTENT_ENCODING),
            panic,
        });

        let unauthenticated = info.user.is_none() && code == StatusCode::UNAUTHORIZED;
        if info.is_long_running() || unauthenticated {
            self.emit(Stage::ResponseStarted);
        }

        if let Body::Streamed(chunks, _) = response.body_mut() {
            let rest = std::mem::replace(chunks, futures::stream::empty().boxed());
            *chunks = rest
                .inspect(move |_| {
                    let _held = &self;
                })
                .boxed();
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let stage = match &self.collected.get_mut().response {
            Some(response) if response.panic.is_some() => Stage::Panic,
            // Upstream emits only `ResponseStarted` for a failed authentication.
            Some(response) if self.request.info.user.is_none() && response.code == 401 => return,
            _ => Stage::ResponseComplete,
        };
        self.emit(stage);
    }
}

/// Runs a request's future with its record as the task-local one.
pub(crate) fn with_record<F: Future>(
    record: Option<&Arc<Record>>,
    future: F,
) -> Either<TaskLocalFuture<Arc<Record>, F>, F> {
    match record {
        Some(record) => Either::Left(RECORD.scope(record.clone(), future)),
        None => Either::Right(future),
    }
}

/// The current request's record. Work that outlives the response holds it to delay the final event.
pub(crate) fn current_record() -> Option<Arc<Record>> {
    RECORD.try_with(Arc::clone).ok()
}

fn update(change: impl FnOnce(&mut Collected)) {
    let _ = RECORD.try_with(|record| change(&mut record.collected.lock()));
}

pub(crate) fn record_impersonation(user: &UserInfo) {
    update(|collected| collected.impersonated = Some(user.clone()));
}

pub(crate) fn record_request_body(body: &Bytes) {
    update(|collected| collected.request_body = Some(body.clone()));
}

/// Whether the current request is audited.
pub(crate) fn is_enabled() -> bool {
    RECORD.try_with(|_| ()).is_ok()
}

/// Adds an audit annotation. The first value for a key wins.
pub(crate) fn annotate(key: impl Into<String>, value: impl Into<String>) {
    update(|collected| {
        collected.annotations.entry(key.into()).or_insert_with(|| value.into());
    });
}

/// Records the first authorization decision, which is the request's own. Impersonation checks come earlier and are
/// skipped.
pub(crate) fn record_authorization(attributes: &Attributes, decision: &Decision) {
    if attributes.verb == "impersonate" {
        return;
    }

    update(|collected| {
        if !collected.annotations.contains_key(DECISION) {
            let (outcome, reason) = match decision {
                Decision::Allowed(reason) => ("allow", reason.clone()),
                Decision::Denied(reason) => ("forbid", reason.clone()),
                Decision::NoOpinion => ("forbid", String::new()),
            };
            collected.annotations.insert(DECISION.to_owned(), outcome.to_owned());
            collected.annotations.insert(REASON.to_owned(), reason);
        }
    });
}
