//! The Gateway API's objects (`gateway.networking.k8s.io/v1`), as far as they are read here.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The API's group.
pub const GROUP: &str = "gateway.networking.k8s.io";

/// Who serves Gateways.
#[derive(Debug, Clone, Deserialize)]
pub struct GatewayClass {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// What is wanted.
    pub spec: GatewayClassSpec,
    /// What was said of it.
    #[serde(default)]
    pub status: Value,
}

/// Its `spec`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayClassSpec {
    /// Whose it is.
    pub controller_name: String,
    /// Not supported.
    #[serde(default)]
    pub parameters_ref: Option<Value>,
}

/// Where requests come in.
#[derive(Debug, Clone, Deserialize)]
pub struct Gateway {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// What is wanted.
    pub spec: GatewaySpec,
    /// What was said of it.
    #[serde(default)]
    pub status: Value,
}

/// Its `spec`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewaySpec {
    /// Its class.
    pub gateway_class_name: String,
    /// Its listeners.
    #[serde(default)]
    pub listeners: Vec<Listener>,
    /// The addresses that it must have.
    #[serde(default)]
    pub addresses: Vec<GatewayAddress>,
    /// `frontend` asks for client certificates, `backend` names one for backends. Neither is supported.
    #[serde(default)]
    pub tls: Value,
    /// Fields without an effect here, such as `infrastructure`.
    #[serde(flatten)]
    pub other: BTreeMap<String, Value>,
}

/// An entry of `spec.addresses`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct GatewayAddress {
    /// `IPAddress` if absent.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Empty: any address of that type.
    pub value: String,
}

/// One listener.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Unique in its Gateway.
    pub name: String,
    /// For which hosts.
    #[serde(default)]
    pub hostname: Option<String>,
    /// The port.
    pub port: u16,
    /// `HTTP`, `HTTPS`, …
    pub protocol: String,
    /// Its certificates.
    #[serde(default)]
    pub tls: Option<ListenerTls>,
    /// Who may use it.
    #[serde(default)]
    pub allowed_routes: Option<AllowedRoutes>,
}

/// A listener's TLS.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListenerTls {
    /// `Terminate`, unless it says otherwise.
    #[serde(default)]
    pub mode: Option<String>,
    /// Secrets.
    #[serde(default)]
    pub certificate_refs: Vec<ObjectReference>,
    /// Asks for client certificates, in releases before `spec.tls.frontend`. Not supported.
    #[serde(default)]
    pub frontend_validation: Option<Value>,
    /// Settings for particular implementations. Not supported.
    #[serde(default)]
    pub options: BTreeMap<String, Value>,
}

/// Which routes may use a listener.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct AllowedRoutes {
    /// Where they are.
    pub namespaces: Option<RouteNamespaces>,
    /// What they are.
    pub kinds: Vec<RouteKind>,
}

/// Namespaces of routes.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct RouteNamespaces {
    /// `All`, `Same` or `Selector`.
    pub from: Option<String>,
    /// For the last.
    pub selector: Option<LabelSelector>,
}

/// A kind of route.
#[derive(Debug, Clone, Deserialize)]
pub struct RouteKind {
    /// Its group, if it is another one.
    #[serde(default)]
    pub group: Option<String>,
    /// `HTTPRoute`.
    pub kind: String,
}

/// A reference to a Secret, Service or parent.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectReference {
    /// Group.
    pub group: Option<String>,
    /// Kind.
    pub kind: Option<String>,
    /// Namespace, if it is another one.
    pub namespace: Option<String>,
    /// Name.
    pub name: String,
    /// Of a parent: one of its listeners.
    pub section_name: Option<String>,
    /// The port.
    pub port: Option<u16>,
}

/// Where requests go.
#[derive(Debug, Clone, Deserialize)]
pub struct HttpRoute {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// What is wanted.
    #[serde(default)]
    pub spec: HttpRouteSpec,
    /// What was said of it.
    #[serde(default)]
    pub status: Value,
}

/// Its `spec`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpRouteSpec {
    /// The Gateways, as they are written: the status repeats them.
    pub parent_refs: Vec<Value>,
    /// For which hosts.
    pub hostnames: Vec<String>,
    /// What is done.
    pub rules: Vec<HttpRouteRule>,
}

/// One rule.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpRouteRule {
    /// Any of these.
    pub matches: Vec<HttpRouteMatch>,
    /// For all backends.
    pub filters: Vec<Filter>,
    /// Where it goes.
    pub backend_refs: Vec<BackendRef>,
    /// How long it may take.
    pub timeouts: Option<Timeouts>,
    /// Fields that are not read here, misspelled ones too if the CRD lets them through.
    #[serde(flatten)]
    pub other: BTreeMap<String, Value>,
}

/// Limits of a rule, as durations (`10s`).
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timeouts {
    /// For the answer.
    pub request: Option<String>,
    /// For one attempt.
    pub backend_request: Option<String>,
}

/// All of these.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpRouteMatch {
    /// The path.
    pub path: Option<ValueMatch>,
    /// Headers.
    pub headers: Vec<ValueMatch>,
    /// Query parameters.
    pub query_params: Vec<ValueMatch>,
    /// The method.
    pub method: Option<String>,
    /// Unknown fields, if the CRD lets them through.
    #[serde(flatten)]
    pub other: BTreeMap<String, Value>,
}

/// A path, header or query parameter.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ValueMatch {
    /// How it is compared.
    #[serde(rename = "type")]
    pub how: Option<String>,
    /// Of the header or parameter.
    pub name: String,
    /// With what.
    pub value: Option<String>,
}

/// A backend.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackendRef {
    /// What it is.
    #[serde(flatten)]
    pub object: ObjectReference,
    /// Its share; 1 if it says nothing.
    #[serde(default)]
    pub weight: Option<u32>,
    /// For this one.
    #[serde(default)]
    pub filters: Vec<Filter>,
}

/// A filter; the one that its type names is there.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Filter {
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// `RequestHeaderModifier`.
    pub request_header_modifier: Option<HeaderModifier>,
    /// `ResponseHeaderModifier`.
    pub response_header_modifier: Option<HeaderModifier>,
    /// `RequestRedirect`.
    pub request_redirect: Option<RequestRedirect>,
    /// `URLRewrite`.
    #[serde(rename = "urlRewrite")]
    pub url_rewrite: Option<UrlRewrite>,
    /// `RequestMirror`.
    pub request_mirror: Option<RequestMirror>,
}

/// Changes of headers.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct HeaderModifier {
    /// Instead of what there is.
    pub set: Vec<ValueMatch>,
    /// Beside it.
    pub add: Vec<ValueMatch>,
    /// Away with these.
    pub remove: Vec<String>,
}

/// A new path.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PathModifier {
    /// Which of the two.
    #[serde(rename = "type")]
    pub kind: String,
    /// `ReplaceFullPath`.
    pub replace_full_path: Option<String>,
    /// `ReplacePrefixMatch`.
    pub replace_prefix_match: Option<String>,
}

/// The client asks elsewhere.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RequestRedirect {
    /// `http` or `https`.
    pub scheme: Option<String>,
    /// Another host.
    pub hostname: Option<String>,
    /// Another path.
    pub path: Option<PathModifier>,
    /// Another port.
    pub port: Option<u16>,
    /// 302 if it says nothing.
    pub status_code: Option<u16>,
}

/// The backend sees another URL.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct UrlRewrite {
    /// Its host.
    pub hostname: Option<String>,
    /// Its path.
    pub path: Option<PathModifier>,
}

/// A second backend gets a copy.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RequestMirror {
    /// Which.
    pub backend_ref: ObjectReference,
    /// So many of a hundred.
    pub percent: Option<u32>,
    /// So many of so many.
    pub fraction: Option<Value>,
}

/// Who may refer to what in another namespace.
#[derive(Debug, Clone, Deserialize)]
pub struct ReferenceGrant {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// What is granted.
    #[serde(default)]
    pub spec: ReferenceGrantSpec,
}

/// Its `spec`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceGrantSpec {
    /// To any of these.
    pub from: Vec<GrantSide>,
    /// For any of these.
    pub to: Vec<GrantSide>,
}

/// Objects on one side of a grant.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct GrantSide {
    /// Group.
    pub group: String,
    /// Kind.
    pub kind: String,
    /// Of those that refer.
    pub namespace: String,
    /// Of what is referred to: this one alone.
    pub name: Option<String>,
}
