//! The top-level request handler: authenticates, audits and routes each request.

use super::body::buffered;
use super::discovery::{Discovery, DiscoveryVersion};
use super::drain::drain_on_drop;
use super::feeds::Feeds;
use super::metrics::Metrics;
use super::negotiate::{Format, accepted, is_pretty, preferred_binary, without_tables};
use super::operations::{self, Operations};
use super::path::{Path, parse};
use super::response::{self, HttpResponse};
use super::revocation::{Revocations, UpgradeHandle};
use super::{Params, backup, browser, dashboard, discovery, health, openapi, resources, store_status, version};
use crate::aggregate::{Aggregator, RequestHead};
use crate::audit;
use crate::auth::{Attributes, AuthnError, CertificateError, RevocableCredentials, UserInfo, impersonated_user};
use crate::backup::BackupSource;
use crate::bootstrap::check_system_namespaces;
use crate::dialer::ClientTunnel;
use crate::fairness::{FlowClass, FlowController, RequestDigest, RequestTarget, Seat, WorkEstimate};
use crate::shares::{Permit, RequestKind};
use crate::stream::NodeClients;
use crate::write::{Api, Warnings, is_printable};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HeaderName, HeaderValue, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, Method, Request};
use http_body_util::Full;
use hyper::body::Body as HttpBody;
use hyper::upgrade::OnUpgrade;
use raftsman_apimachinery::status::Status;
use raftsman_state::store::StoreStatus;
use raftsman_state::{View, level};
use raftsman_util::panic_guard;
use raftsman_util::relay::ResetHandle;
use serde_json::{Value, json};
use std::error::Error;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, Span};

/// The authenticated user, or why authentication failed.
pub(crate) type AuthnResult = Result<UserInfo, AuthnError>;

const METRICS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The response header that identifies the master.
const MASTER_HEADER: HeaderName = HeaderName::from_static("raftsman-master");

/// Identifies this master and this run of its process in every response. It is the only way for a client waiting on an
/// older connection to learn that the address now belongs to another master, or that the master has restarted and lost
/// the connection.
pub(crate) fn instance_id(address: &str) -> HeaderValue {
    let nonce = rand::random::<u64>();
    HeaderValue::from_str(&format!("{address} {nonce:016x}")).unwrap_or_else(|_| nonce.into())
}

/// The request handler, shared by all connections.
pub(crate) struct Handler {
    pub api: Arc<Api>,
    pub nodes: Arc<NodeClients>,
    pub operations: Arc<dyn Operations>,
    pub metrics: Metrics,
    pub fairness: FlowController,
    pub feeds: Arc<Feeds>,
    pub revocations: Revocations,
    pub aggregator: Aggregator,
    pub discovery: Discovery,
    /// Cancelled on shutdown: watches end and `/readyz` fails.
    pub shutdown: CancellationToken,
    /// The `host:port` at which clients reach this server.
    pub address: String,
    /// See [`instance_id`].
    pub instance_id: HeaderValue,
    /// When this server started, in Unix milliseconds.
    pub started: u64,
    /// The cluster details for backups; `None` disables backups.
    pub backup: Option<BackupSource>,
}

/// A request without its body.
pub(crate) struct RequestContext {
    pub method: Method,
    pub headers: HeaderMap,
    pub params: Params,
    pub user: UserInfo,
    /// From the admission of a stream or a proxied request. Writes collect their own.
    pub warnings: Warnings,
    /// Of the client's connection, if the request asks for an upgrade.
    pub reset: ResetHandle,
    /// Of the same connection.
    pub revocation: UpgradeHandle,
}

impl RequestContext {
    pub(crate) fn tunnel(&self, upgrade: Option<OnUpgrade>) -> Option<ClientTunnel> {
        upgrade.map(|connection| ClientTunnel { connection, reset: self.reset.clone() })
    }

    /// The `fieldManager` for a request that specifies none: the client's name from `User-Agent`.
    pub(crate) fn default_field_manager(&self) -> String {
        let agent = self.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or("");
        match agent.split('/').next().unwrap_or("") {
            "" => "unknown".to_owned(),
            // Header text is ASCII, so this is also the limit in bytes.
            program => program.chars().filter(|c| is_printable(*c)).take(128).collect(),
        }
    }
}

impl Handler {
    /// Serves a request in a span that names it in every log line. The span omits the query, which may hold secrets.
    pub(crate) fn handle<B>(
        self: &Arc<Self>,
        request: Request<B>,
        authn: AuthnResult,
    ) -> impl Future<Output = HttpResponse>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        // The error level keeps the span enabled at every log level.
        let span = tracing::error_span!(
            "request",
            method = %request.method(),
            path = request.uri().path(),
            user = tracing::field::Empty,
        );
        self.respond(request, authn).instrument(span)
    }

    async fn respond<B>(self: &Arc<Self>, request: Request<B>, authn: AuthnResult) -> HttpResponse
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let (mut parts, body) = request.into_parts();
        let is_head = parts.method == Method::HEAD;
        browser::extract_websocket_token(&mut parts.headers);

        let is_cross_site = authn.is_ok() && browser::is_cross_site(&parts);
        let certificate = if is_cross_site { Err(AuthnError::rejected(CertificateError::CrossSite)) } else { authn };
        let view = self.api.store().view();
        let authn = self.api.access().authenticate_request(&view, &certificate, &parts.headers, parts.uri.path()).await;

        let revocable =
            authn.as_ref().ok().and_then(|user| RevocableCredentials::of(&view, certificate.as_ref().ok(), user));
        let upgrade = parts.extensions.get::<UpgradeHandle>().cloned();
        // A slow request would pin it in memory.
        drop(view);

        let span = Span::current();
        if let Ok(user) = &authn {
            span.record("user", &*user.name);
        }

        let record = self.api.config().audit.as_ref().and_then(|audit| audit.begin(&parts, &authn));
        let is_authenticated = authn.as_ref().is_ok_and(|user| !user.is_anonymous());
        let binary = preferred_binary(&parts.headers);
        let (request_body, drainer) = drain_on_drop(&parts.headers, body);

        let method = parts.method.clone();
        let uri = parts.uri.clone();
        let routing = self.route(Request::from_parts(parts, request_body), authn, &certificate);
        let routing = panic_guard::try_catch_async(audit::with_record(record.as_ref(), routing));
        let mut response = routing.await.unwrap_or_else(|panic| self.panic_response(&method, &uri, &panic));

        if let Some(record) = record {
            record.on_response(&mut response);
        }
        if let Some(encoding) = binary {
            response = response::reencode_error(encoding, response);
        }

        if let Some(credentials) = revocable {
            self.revocations.guard(self.api.store(), credentials, &mut response, upgrade);
        }

        let handler = self.clone();
        response.body_mut().on_panic(move |panic| span.in_scope(|| handler.record_panic(panic)));

        // Drain the bodies of only a limited number of unauthenticated requests; cut off the others.
        let permit = if is_authenticated {
            None
        } else {
            self.metrics.admit_unauthenticated(self.api.config().max_unauthenticated)
        };
        if is_authenticated || permit.is_some() {
            drainer.drain().await;
        }

        response.headers_mut().insert(MASTER_HEADER, self.instance_id.clone());
        if is_head { without_body(response) } else { response }
    }

    async fn route<B>(
        self: &Arc<Self>,
        request: Request<B>,
        authn: AuthnResult,
        certificate: &AuthnResult,
    ) -> HttpResponse
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let path = parse(request.uri().path());
        let params = Params::parse(request.uri().query().unwrap_or(""));

        if let Some(file) = dashboard::serve(&path, request.method(), request.headers()) {
            return file;
        }

        // Resource requests parse `timeout` themselves: some are long-running, and proxied ones have their own
        // parameters.
        if !matches!(path, Path::Resource(_) | Path::Operation(_) | Path::Backup | Path::StoreStatus)
            && let Err(status) = params.timeout()
        {
            return response::error_response(&status);
        }

        match &path {
            Path::Health(path) => {
                let checks = self.health_checks(path);
                self.metrics.health_checks.record(path, &checks);
                return health::health(path, params.has("verbose"), &checks);
            }
            Path::Version => {
                // `/version` is public, but clients request it to check their credentials, so invalid ones must fail.
                let has_no_credentials = matches!(authn, Err(AuthnError::NoCredentials));
                let user = match self.effective_user(&request, authn) {
                    Ok(user) => user,
                    Err(_) if has_no_credentials => UserInfo::anonymous(),
                    Err(status) => return response::error_response(&status),
                };

                let (head, _) = request.into_parts();
                let (class, seat) = self.acquire_seat(&user, &head).await;
                let pretty = is_pretty(&head.headers, &params);
                return class.add_headers(match seat {
                    Ok(_) => {
                        response::negotiated(200, Format::default(), pretty, version::version().to_string().into())
                    }
                    Err(status) => response::error_response(&status),
                });
            }
            _ => {}
        }

        if let Path::Operation(path) = path {
            return operations::handle(self, path, &params, authn, certificate, request).await;
        }

        let user = match self.effective_user(&request, authn) {
            Ok(user) => user,
            Err(status) => return response::error_response(&status),
        };

        match path {
            Path::Backup => {
                let response = backup::handle(self, request.method(), &params, &user).await;
                response.unwrap_or_else(|status| response::error_response(&status))
            }
            Path::Resource(path) => resources::handle(self, path, params, user, request).await,
            other => {
                let (head, _) = request.into_parts();
                let (class, seat) = self.acquire_seat(&user, &head).await;
                let response = match seat {
                    Ok(_seat) => self.handle_non_resource(&other, params, user, head).await,
                    Err(status) => Err(status),
                };
                class.add_headers(response.unwrap_or_else(|status| response::error_response(&status)))
            }
        }
    }

    /// Classifies a non-resource request and waits for its seat.
    pub(super) async fn acquire_seat(&self, user: &UserInfo, head: &Parts) -> (Arc<FlowClass>, Result<Seat, Status>) {
        let verb = head.method.as_str().to_lowercase();
        let digest = RequestDigest { user, verb: &verb, target: RequestTarget::Path(head.uri.path()) };
        let class = self.fairness.classify(&self.api.store().view(), &digest);
        let pending = class.request_seat(&digest, || WorkEstimate::ONE);
        let seat = pending.wait().await;
        (class, seat)
    }

    /// # Errors
    /// 403 if the user is not authorized.
    pub(super) fn authorize(&self, user: &UserInfo, attributes: &Attributes) -> Result<(), Status> {
        self.api.access().authorize(&self.api.store().view(), user, attributes)
    }

    /// Counts an authorized request against its tenant, if it has one.
    ///
    /// # Errors
    /// 429 if the tenant is at its limit.
    pub(super) fn admit_tenant_request(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        kind: RequestKind,
    ) -> Result<Option<Arc<Permit>>, Status> {
        self.api.shares().admit_request(self.api.access(), &self.api.store().view(), user, attributes, kind)
    }

    /// The authenticated user or, with authorized impersonation, the impersonated one.
    pub(super) fn effective_user<B>(&self, request: &Request<B>, authn: AuthnResult) -> Result<UserInfo, Status> {
        let user = authn.map_err(|error| {
            tracing::debug!(?error, "unauthorized request");
            Status::new(401, "Unauthorized", "Unauthorized")
        })?;
        let impersonated = impersonated_user(request.headers(), |attributes| self.authorize(&user, attributes))?;
        impersonated.iter().for_each(audit::record_impersonation);
        Ok(impersonated.unwrap_or(user))
    }

    /// The checks behind `/healthz`, `/livez` and `/readyz`.
    fn health_checks(&self, path: &str) -> Vec<health::Check> {
        let mut checks: Vec<health::Check> = vec![("ping", Ok(()))];
        if path.starts_with("readyz") {
            let health = self.api.store().health().borrow().clone();
            let raft = if health.ready { Ok(()) } else { Err(health.reason) };
            checks.push(("raft", raft));
            checks.push(("namespaces", check_system_namespaces(&self.api.store().view())));
            let is_shutting_down = self.shutdown.is_cancelled();
            checks.push((
                "shutdown",
                if is_shutting_down { Err("this master is shutting down".to_owned()) } else { Ok(()) },
            ));
        }

        checks
    }

    /// Serves discovery, OpenAPI, metrics and other non-resource paths.
    async fn handle_non_resource(
        &self,
        path: &Path,
        params: Params,
        user: UserInfo,
        head: Parts,
    ) -> Result<HttpResponse, Status> {
        let Parts { method, headers, uri, .. } = head;
        let text = uri.path();
        let attributes =
            Attributes { verb: method.as_str().to_lowercase(), path: text.to_owned(), ..Attributes::default() };
        self.authorize(&user, &attributes)?;

        let start = Instant::now();
        if *path == Path::Unknown {
            return Err(path_not_found(text));
        }
        if !matches!(method, Method::GET | Method::HEAD) {
            return Err(Status::new(
                405,
                "MethodNotAllowed",
                "the server does not allow this method on the requested resource",
            ));
        }

        if let Path::GroupVersion(group, version) = path
            && let Some(service) = self.aggregator.find(&self.api.store().view(), group, version)
        {
            let head = RequestHead { method: &method, uri: &uri, headers: &headers };
            return service.proxy(self, &user, head, Full::new(Bytes::new()), None).await;
        }

        let response = self.non_resource_response(path, text, &headers, &params).await?;
        self.metrics.record_request("get", "", response.status().as_u16(), Some(start.elapsed()));

        Ok(response)
    }

    /// Builds the document at a path that this master serves itself. `text` is the path as it was requested.
    async fn non_resource_response(
        &self,
        path: &Path,
        text: &str,
        headers: &HeaderMap,
        params: &Params,
    ) -> Result<HttpResponse, Status> {
        let not_found = || path_not_found(text);

        let response = match path {
            Path::Root => response::json(200, &root_paths()),
            Path::Metrics => response::bytes(200, METRICS_CONTENT_TYPE, self.render_metrics()),
            Path::HealthMetrics => {
                let text = self.metrics.health_checks.render(|endpoint| self.health_checks(endpoint));
                response::bytes(200, METRICS_CONTENT_TYPE, text)
            }
            Path::Core => match aggregated_version(headers) {
                Some(version) => {
                    self.discovery.aggregated_core(self, version).into_response(headers, version.content_type())
                }
                None => negotiated_response(headers, params, discovery::core_versions(&self.address).to_string())?,
            },
            Path::Groups => match aggregated_version(headers) {
                Some(version) => {
                    self.discovery.aggregated_groups(self, version).await.into_response(headers, version.content_type())
                }
                None => negotiated_response(headers, params, self.discovery.legacy_groups(self))?,
            },
            Path::Group(name) => {
                negotiated_response(headers, params, discovery::group(self, name).ok_or_else(not_found)?.to_string())?
            }
            Path::GroupVersion(group, version) => {
                let catalog = self.api.catalog(&self.api.store().view());
                let documents = catalog.documents.group_version(group, version).ok_or_else(not_found)?;
                negotiated_response(headers, params, documents.resource_list.clone())?
            }
            Path::StoreStatus => {
                let status = store_status::status(self.api.store().as_ref(), params).await?;
                response::json(200, &master_status(&status, self.api.store().view(), self.started))
            }
            Path::Fairness(name) => {
                let table = self.fairness.debug_table(&self.api.store().view(), name).ok_or_else(not_found)?;
                response::bytes(200, "text/plain; charset=utf-8", table)
            }
            Path::TokenKeys => response::json(200, &self.api.access().tokens().ok_or_else(not_found)?.jwks()),
            Path::TokenIssuer => {
                response::json(200, &self.api.access().tokens().ok_or_else(not_found)?.discovery(&self.address))
            }
            Path::OpenApiV2 => openapi::v2(&self.api, headers).await?,
            Path::OpenApiV3 => openapi::v3_index(&self.api, headers).await?,
            Path::OpenApiV3Document(name) => {
                openapi::v3(&self.api, headers, name, params.text("hash")).await?.ok_or_else(not_found)?
            }
            _ => return Err(not_found()),
        };

        Ok(response)
    }
}

fn path_not_found(path: &str) -> Status {
    Status::new(404, "NotFound", format!("the server could not find the requested resource ({path})"))
}

/// Strips the body for `HEAD`. Over HTTP/2 a body would be a stream error.
fn without_body(mut response: HttpResponse) -> HttpResponse {
    if let Some(length) = response.body().size_hint().exact() {
        response.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
    }
    *response.body_mut() = buffered(Bytes::new());
    response
}

/// The store's status, with this master's version, levels and start time.
fn master_status(store: &StoreStatus, view: View, started: u64) -> Value {
    let mut status = json!(store);
    status["version"] = raftsman_util::version::current().into();
    // The level announced to the other members, which a master may hold below its binary's.
    status["level"] = level::member_level(&view, store.member).unwrap_or(level::LEVEL).into();
    status["clusterLevel"] = level::cluster_level(&view).into();
    status["started"] = started.into();
    status
}

/// The current time in Unix milliseconds.
pub(crate) fn unix_millis() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default()
}

fn root_paths() -> Value {
    json!({ "paths": [
        "/.well-known/openid-configuration", "/api", "/api/v1", "/apis", "/healthz", "/livez", "/metrics", "/metrics/slis",
        "/openapi/v2", "/openapi/v3", "/openid/v1/jwks", "/raftsman/v1/backup", "/raftsman/v1/status", "/readyz", "/version",
    ]})
}

/// A response with the JSON in the negotiated format.
fn negotiated_response(headers: &HeaderMap, params: &Params, json: impl Into<Bytes>) -> Result<HttpResponse, Status> {
    Ok(response::negotiated(200, without_tables(headers)?, is_pretty(headers, params), json.into()))
}

/// The aggregated discovery version, if the client prefers it to plain JSON.
fn aggregated_version(headers: &HeaderMap) -> Option<DiscoveryVersion> {
    accepted(headers).iter().find_map(|media| {
        let json = media.kind == "application/json";
        match (media.param("as"), media.param("g"), media.param("v")) {
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", name) if json => DiscoveryVersion::parse(name).map(Some),
            ("", _, _) if json => Some(None),
            _ => None,
        }
    })?
}
