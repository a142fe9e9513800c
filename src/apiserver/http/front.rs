//! One request: who asks, what for, and who answers it.

use super::answer::{self, Answer};
use super::body::whole;
use super::drain::lend;
use super::feeds::Feeds;
use super::metrics::Metrics;
use super::negotiate::{accepted, preferred_binary, without_tables};
use super::operations::{self, Operations};
use super::path::{Path, parse};
use super::{Params, backup, browser, dashboard, discovery, health, openapi, resources, store_status, version};
use crate::aggregate::Aggregated;
use crate::audit;
use crate::auth::{Attributes, Unknown, UserInfo, impersonated};
use crate::backup::BackupSource;
use crate::fairness::{About, Class, Fairness, Question, Seat, Work};
use crate::stream::NodeClients;
use crate::write::{Api, is_printable};
use bytes::Bytes;
use futures::FutureExt as _;
use http::header::{CONTENT_LENGTH, ETAG, HeaderName, HeaderValue, IF_NONE_MATCH, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, Method, Request};
use http_body_util::Full;
use hyper::body::Body as HttpBody;
use raftsman_api::status::Status;
use raftsman_state::{View, level};
use raftsman_store::border::StoreStatus;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::error::Error;
use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, LazyLock};
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tokio_util::sync::CancellationToken;

/// Who sent a request, or why nobody is known.
pub(crate) type Who = Result<UserInfo, Unknown>;

/// The header that names the master which answers.
const MASTER: HeaderName = HeaderName::from_static("raftsman-master");

/// Which master answers, and in which of its lives: the same in every answer of one. Nothing else tells a client that waits on an
/// older connection that an address is another master's now, or that what answers there has started since and knows nothing of it.
pub(crate) fn itself(address: &str) -> HeaderValue {
    let life = rand::random::<u64>();
    HeaderValue::from_str(&format!("{address} {life:016x}")).unwrap_or_else(|_| life.into())
}

/// What answers requests, shared by all connections.
pub(crate) struct Front {
    pub api: Arc<Api>,
    pub nodes: Arc<NodeClients>,
    pub operations: Arc<dyn Operations>,
    pub metrics: Metrics,
    pub fairness: Fairness,
    pub feeds: Arc<Feeds>,
    /// Groups that other servers serve.
    pub aggregated: Aggregated,
    pub openapi: openapi::OpenApi,
    /// Cancelled when the server is to end: watches end, `/readyz` fails.
    pub shutdown: CancellationToken,
    /// `host:port` that clients reach this server by.
    pub address: String,
    /// See [`itself`].
    pub itself: HeaderValue,
    /// What backups say about the cluster; `None`: none are made.
    pub backup: Option<BackupSource>,
}

/// What a request is, besides its body.
pub(crate) struct Asked {
    pub method: Method,
    pub headers: HeaderMap,
    pub params: Params,
    pub user: UserInfo,
}

impl Asked {
    /// `fieldManager` when the request names none: the client program's name.
    pub(crate) fn manager(&self) -> String {
        let agent = self.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or("");
        match agent.split('/').next().unwrap_or("") {
            "" => "unknown".to_owned(),
            // A header's text is ASCII: as many bytes.
            program => program.chars().filter(|c| is_printable(*c)).take(128).collect(),
        }
    }
}

impl Front {
    /// Answers a request.
    pub(crate) async fn handle<B>(self: &Arc<Self>, request: Request<B>, who: Who) -> Answer
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let (mut parts, body) = request.into_parts();
        let head = parts.method == Method::HEAD;
        browser::read_token(&mut parts.headers);
        let foreign = who.is_ok() && browser::is_foreign(&parts);
        let why = || "a page of another site asks by the user's certificate".to_owned();
        let who = if foreign { Err(Unknown::Refused(why())) } else { who };
        let who = self.api.access.sender(self.api.store.view(), &who, &parts.headers, parts.uri.path()).await;
        let record = self.api.config.audit.as_ref().and_then(|audit| audit.begin(&parts, &who));
        let known = who.as_ref().is_ok_and(|user| !user.is_anonymous());
        let binary = preferred_binary(&parts.headers);
        let (lent, rest) = lend(&parts.headers, body);
        let (method, uri) = (parts.method.clone(), parts.uri.clone());
        let answering = self.answer(Request::from_parts(parts, lent), who);
        let answering = AssertUnwindSafe(audit::over(record.as_ref(), answering)).catch_unwind();
        let mut answer = answering.await.unwrap_or_else(|panic| self.failed(&method, &uri, &*panic));
        if let Some(record) = record {
            record.answered(&mut answer);
        }
        if let Some(encoding) = binary {
            answer = answer::refusal_in(encoding, answer);
        }
        let front = self.clone();
        answer.body_mut().on_panic(move |panic| front.panicked(&method, &uri, panic));
        // Strangers are heard out as long as there are few: the others are cut off.
        let place = if known { None } else { self.metrics.admit_stranger(self.api.config.strangers) };
        if known || place.is_some() {
            rest.drain().await;
        }
        answer.headers_mut().insert(MASTER, self.itself.clone());
        if head { without_body(answer) } else { answer }
    }

    async fn answer<B>(self: &Arc<Self>, request: Request<B>, who: Who) -> Answer
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let path = parse(request.uri().path());
        let params = Params::parse(request.uri().query().unwrap_or(""));
        if let Some(file) = dashboard::answer(&path, request.method(), request.headers()) {
            return file;
        }
        // Of requests for objects, some last as long as they like, and those to a proxy have parameters of their own.
        if !matches!(path, Path::Resource(_) | Path::Operation(_) | Path::Backup | Path::StoreStatus)
            && let Err(status) = params.timeout()
        {
            return answer::refusal(&status);
        }
        match &path {
            Path::Health(path) => {
                return health::health(path, params.has("verbose"), &self.checks(path));
            }
            Path::Version => {
                // For everybody: who asks only says whose seats that takes.
                let user = match self.identify(&request, who) {
                    Ok(user) => user,
                    Err(status) if status.code == 401 => UserInfo::anonymous(),
                    Err(status) => return answer::refusal(&status),
                };
                let (head, _) = request.into_parts();
                let (class, seat) = self.turn(&user, &head).await;
                return class.mark(match seat {
                    Ok(_) => answer::json(200, &version::version()),
                    Err(status) => answer::refusal(&status),
                });
            }
            _ => {}
        }
        if let Path::Operation(path) = path {
            return operations::handle(self, path, &params, who, request).await;
        }
        let user = match self.identify(&request, who) {
            Ok(user) => user,
            Err(status) => return answer::refusal(&status),
        };
        match path {
            Path::Backup => {
                let answer = backup::handle(self, request.method(), &params, &user).await;
                answer.unwrap_or_else(|status| answer::refusal(&status))
            }
            Path::Resource(path) => resources::handle(self, path, params, user, request).await,
            other => {
                let (head, _) = request.into_parts();
                let (class, seat) = self.turn(&user, &head).await;
                let answer = match seat {
                    Ok(_seat) => self.handle_path(&other, params, user, head).await,
                    Err(status) => Err(status),
                };
                class.mark(answer.unwrap_or_else(|status| answer::refusal(&status)))
            }
        }
    }

    /// Waits until a request that is for no object may be answered.
    pub(super) async fn turn(&self, user: &UserInfo, head: &Parts) -> (Arc<Class>, Result<Seat, Status>) {
        let verb = head.method.as_str().to_lowercase();
        let question = Question { user, verb: &verb, about: About::Path(head.uri.path()) };
        let class = self.fairness.class(&self.api.store.view(), &question);
        let standing = class.ask(&question, || Work::ONE);
        let seat = standing.seat().await;
        (class, seat)
    }

    /// Whether a user may.
    ///
    /// # Errors
    /// 403.
    pub(super) fn authorize(&self, user: &UserInfo, asked: &Attributes) -> Result<(), Status> {
        self.api.access.authorize(&self.api.store.view(), user, asked)
    }

    /// The user, or whom they may act as and want to.
    pub(super) fn identify<B>(&self, request: &Request<B>, who: Who) -> Result<UserInfo, Status> {
        let user = who.map_err(|why| {
            tracing::debug!(?why, "unauthorized request");
            Status::new(401, "Unauthorized", "Unauthorized")
        })?;
        let claimed = impersonated(request.headers(), |asked| self.authorize(&user, asked))?;
        claimed.iter().for_each(audit::impersonated);
        Ok(claimed.unwrap_or(user))
    }

    /// What `/healthz`, `/livez` and `/readyz` look at.
    fn checks(&self, path: &str) -> Vec<health::Check> {
        let mut checks: Vec<health::Check> = vec![("ping", Ok(()))];
        if path.starts_with("readyz") {
            let health = self.api.store.health().borrow().clone();
            let raft = if health.ready { Ok(()) } else { Err(health.reason) };
            checks.push(("raft", raft));
            let ending = self.shutdown.is_cancelled();
            checks.push(("shutdown", if ending { Err("this master is shutting down".to_owned()) } else { Ok(()) }));
        }
        checks
    }

    /// Paths that are no objects.
    async fn handle_path(&self, path: &Path, params: Params, user: UserInfo, head: Parts) -> Result<Answer, Status> {
        let Parts { method, headers, uri, .. } = head;
        let text = uri.path();
        let asked = Attributes { verb: method.as_str().to_lowercase(), path: text.to_owned(), ..Attributes::default() };
        self.authorize(&user, &asked)?;
        let begun = Instant::now();
        let missing =
            || Status::new(404, "NotFound", format!("the server could not find the requested resource ({text})"));
        if *path == Path::Unknown {
            return Err(missing());
        }
        if !matches!(method, Method::GET | Method::HEAD) {
            return Err(Status::new(
                405,
                "MethodNotAllowed",
                "the server does not allow this method on the requested resource",
            ));
        }
        let kinds = self.api.kinds(&self.api.store.view());
        if let Path::GroupVersion(group, version) = path
            && let Some(service) = self.aggregated.find(&self.api.store.view(), group, version)
        {
            return service.pass(self, &user, (&method, &uri, &headers), Full::new(Bytes::new()), None).await;
        }
        let answer = match path {
            Path::Root => answer::json(200, &roots()),
            Path::Metrics => {
                let text = self.metrics.text()
                    + &self.fairness.metrics(&self.api.store.view())
                    + &self.api.config.audit.as_ref().map(|audit| audit.metrics()).unwrap_or_default()
                    + &self.api.access.metrics()
                    + &self.api.store.metrics()
                    + &self.operations.metrics();
                answer::bytes(200, "text/plain; version=0.0.4; charset=utf-8", text)
            }
            Path::Core | Path::Groups => {
                let core = *path == Path::Core;
                match aggregated_version(&headers) {
                    Some((version, content_type)) => {
                        let mut list = discovery::aggregated(&kinds, core, version);
                        if !core {
                            self.aggregated.add_discovery(self, &mut list).await;
                        }
                        cached(&headers, content_type, list.to_string())
                    }
                    None if core => given(&headers, &params, &discovery::core_versions(&self.address))?,
                    None => {
                        let mut list = discovery::group_list(&kinds);
                        self.aggregated.add_groups(self, &mut list);
                        given(&headers, &params, &list)?
                    }
                }
            }
            Path::Group(name) => {
                let group = self.aggregated.group(self, discovery::group(&kinds, name), name);
                given(&headers, &params, &group.ok_or_else(missing)?)?
            }
            Path::GroupVersion(group, version) => {
                given(&headers, &params, &discovery::resource_list(&kinds, group, version).ok_or_else(missing)?)?
            }
            Path::StoreStatus => {
                let status = store_status::status(&*self.api.store, &params).await?;
                answer::json(200, &master_status(&status, self.api.store.view()))
            }
            Path::Fairness(name) => {
                let table = self.fairness.table(&self.api.store.view(), name).ok_or_else(missing)?;
                answer::bytes(200, "text/plain; charset=utf-8", table)
            }
            Path::TokenKeys => answer::json(200, &self.api.access.tokens().ok_or_else(missing)?.jwks()),
            Path::TokenIssuer => {
                answer::json(200, &self.api.access.tokens().ok_or_else(missing)?.discovery(&self.address))
            }
            Path::OpenApiV2 => self.openapi.v2(&self.api, &headers)?,
            Path::OpenApiV3 => self.openapi.v3_index(&self.api, &headers),
            Path::OpenApiV3Document(name) => {
                self.openapi.v3(&self.api, &headers, name, params.text("hash")).ok_or_else(missing)?
            }
            _ => return Err(missing()),
        };
        self.metrics.answered("get", "", answer.status().as_u16(), Some(begun.elapsed()));
        Ok(answer)
    }
}

/// What `HEAD` gets of an answer: over HTTP/2 a body would break the stream.
fn without_body(mut answer: Answer) -> Answer {
    if let Some(length) = answer.body().size_hint().exact() {
        answer.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
    }
    *answer.body_mut() = whole(Bytes::new());
    answer
}

/// The store's status, and what this program is.
fn master_status(store: &StoreStatus, view: View) -> Value {
    let mut status = json!(store);
    status["version"] = env!("CARGO_PKG_VERSION").into();
    // As it was said to the others; a master may hold itself back.
    status["level"] = level::member_level(&view, store.member).unwrap_or(level::LEVEL).into();
    status["clusterLevel"] = level::cluster_level(&view).into();
    status["started"] = (*STARTED).into();
    status
}

/// When this process began to serve (milliseconds since 1970).
static STARTED: LazyLock<u64> = LazyLock::new(|| {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default()
});

fn roots() -> Value {
    json!({ "paths": [
        "/.well-known/openid-configuration", "/api", "/api/v1", "/apis", "/healthz", "/livez", "/metrics",
        "/openapi/v2", "/openapi/v3", "/openid/v1/jwks", "/raftsman/v1/backup", "/raftsman/v1/status", "/readyz", "/version",
    ]})
}

/// A value in the client's form.
fn given(headers: &HeaderMap, params: &Params, value: &Value) -> Result<Answer, Status> {
    Ok(answer::text(
        200,
        without_tables(headers)?,
        params.has("pretty") && params.text("pretty") != "false",
        value.to_string().into(),
    ))
}

/// The version of aggregated discovery that the client takes before plain JSON.
fn aggregated_version(headers: &HeaderMap) -> Option<(&'static str, &'static str)> {
    accepted(headers).iter().find_map(|media| {
        let json = media.kind == "application/json";
        match (media.param("as"), media.param("g"), media.param("v")) {
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") if json => {
                Some(Some(("v2", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")))
            }
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2beta1") if json => {
                Some(Some(("v2beta1", "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList")))
            }
            ("", _, _) if json => Some(None),
            _ => None,
        }
    })?
}

/// A hash of a document, as its ETag has it.
pub(crate) fn hash(text: &[u8]) -> String {
    Sha256::digest(text).iter().take(16).fold(String::new(), |mut out, byte| {
        let _ = write!(out, "{byte:02X}");
        out
    })
}

/// A document that the client may have already.
pub(crate) fn cached(headers: &HeaderMap, content_type: &'static str, text: impl Into<Bytes>) -> Answer {
    let text = text.into();
    let tag = format!("\"{}\"", hash(&text));
    let held = headers.get(IF_NONE_MATCH).and_then(|value| value.to_str().ok()).is_some_and(|held| held == tag);
    let mut answer =
        if held { answer::bytes(304, content_type, Bytes::new()) } else { answer::bytes(200, content_type, text) };
    if let Ok(tag) = HeaderValue::from_str(&tag) {
        answer.headers_mut().insert(ETAG, tag);
    }
    answer.headers_mut().insert(http::header::VARY, HeaderValue::from_static("Accept"));
    answer
}
