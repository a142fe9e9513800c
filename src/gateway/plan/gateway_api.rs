//! The subset of the Gateway API types (`gateway.networking.k8s.io/v1`) that the proxy reads.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

pub const GROUP: &str = "gateway.networking.k8s.io";

#[derive(Debug, Clone, Deserialize)]
pub struct GatewayClass {
    pub metadata: ObjectMeta,
    pub spec: GatewayClassSpec,
    #[serde(default)]
    pub status: Value,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayClassSpec {
    pub controller_name: String,
    /// Not supported.
    #[serde(default)]
    pub parameters_ref: Option<Value>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Gateway {
    pub metadata: ObjectMeta,
    pub spec: GatewaySpec,
    #[serde(default)]
    pub status: Value,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewaySpec {
    pub gateway_class_name: String,
    #[serde(default)]
    pub listeners: Vec<Listener>,
    /// Requested addresses.
    #[serde(default)]
    pub addresses: Vec<GatewayAddress>,
    /// `frontend` configures client certificate validation, `backend` a client certificate for backends. Neither is
    /// supported.
    #[serde(default)]
    pub tls: Value,
    /// Ignored fields, such as `infrastructure`.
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

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Unique within the Gateway.
    pub name: String,
    #[serde(default)]
    pub hostname: Option<String>,
    pub port: u16,
    /// `HTTP`, `HTTPS`, …
    pub protocol: String,
    #[serde(default)]
    pub tls: Option<ListenerTls>,
    #[serde(default)]
    pub allowed_routes: Option<AllowedRoutes>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListenerTls {
    /// Defaults to `Terminate`.
    #[serde(default)]
    pub mode: Option<String>,
    #[serde(default)]
    pub certificate_refs: Vec<ObjectReference>,
    /// Client certificate validation in releases before `spec.tls.frontend`. Not supported.
    #[serde(default)]
    pub frontend_validation: Option<Value>,
    /// Implementation-specific options. Not supported.
    #[serde(default)]
    pub options: BTreeMap<String, Value>,
}

/// Which routes may use a listener.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct AllowedRoutes {
    pub namespaces: Option<RouteNamespaces>,
    pub kinds: Vec<RouteKind>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct RouteNamespaces {
    /// `All`, `Same` or `Selector`.
    pub from: Option<String>,
    /// Used if `from` is `Selector`.
    pub selector: Option<LabelSelector>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct RouteKind {
    /// Defaults to the Gateway API group.
    #[serde(default)]
    pub group: Option<String>,
    pub kind: String,
}

/// A reference to a Secret, Service or parent.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectReference {
    pub group: Option<String>,
    pub kind: Option<String>,
    /// Defaults to the namespace of the referrer.
    pub namespace: Option<String>,
    pub name: String,
    /// For a parent reference: the name of a listener.
    pub section_name: Option<String>,
    pub port: Option<u16>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct HttpRoute {
    pub metadata: ObjectMeta,
    #[serde(default)]
    pub spec: HttpRouteSpec,
    #[serde(default)]
    pub status: Value,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpRouteSpec {
    /// Kept as raw JSON, because the status echoes each reference.
    pub parent_refs: Vec<Value>,
    pub hostnames: Vec<String>,
    pub rules: Vec<HttpRouteRule>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpRouteRule {
    /// The rule applies if any of these matches.
    pub matches: Vec<HttpRouteMatch>,
    /// Applied to all backends.
    pub filters: Vec<Filter>,
    pub backend_refs: Vec<BackendRef>,
    pub timeouts: Option<Timeouts>,
    /// Fields that the proxy does not read, including misspelled ones if the CRD preserves them.
    #[serde(flatten)]
    pub other: BTreeMap<String, Value>,
}

/// Timeouts of a rule, as durations (`10s`).
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timeouts {
    /// For the whole request.
    pub request: Option<String>,
    /// For one attempt at a backend.
    pub backend_request: Option<String>,
}

/// Matches a request that meets all of its conditions.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpRouteMatch {
    pub path: Option<ValueMatch>,
    pub headers: Vec<ValueMatch>,
    pub query_params: Vec<ValueMatch>,
    pub method: Option<String>,
    /// Unknown fields, if the CRD preserves them.
    #[serde(flatten)]
    pub other: BTreeMap<String, Value>,
}

/// A match on a path, header or query parameter.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ValueMatch {
    /// The match type, such as `Exact`.
    #[serde(rename = "type")]
    pub how: Option<String>,
    /// Name of the header or query parameter.
    pub name: String,
    pub value: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackendRef {
    #[serde(flatten)]
    pub object: ObjectReference,
    /// Defaults to 1.
    #[serde(default)]
    pub weight: Option<u32>,
    /// Applied to this backend only.
    #[serde(default)]
    pub filters: Vec<Filter>,
}

/// A filter. Only the field selected by `type` is set.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Filter {
    #[serde(rename = "type")]
    pub kind: String,
    pub request_header_modifier: Option<HeaderModifier>,
    pub response_header_modifier: Option<HeaderModifier>,
    pub request_redirect: Option<RequestRedirect>,
    #[serde(rename = "urlRewrite")]
    pub url_rewrite: Option<UrlRewrite>,
    pub request_mirror: Option<RequestMirror>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct HeaderModifier {
    /// Replaces existing values.
    pub set: Vec<ValueMatch>,
    /// Appends to existing values.
    pub add: Vec<ValueMatch>,
    pub remove: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PathModifier {
    /// `ReplaceFullPath` or `ReplacePrefixMatch`.
    #[serde(rename = "type")]
    pub kind: String,
    pub replace_full_path: Option<String>,
    pub replace_prefix_match: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RequestRedirect {
    /// `http` or `https`.
    pub scheme: Option<String>,
    pub hostname: Option<String>,
    pub path: Option<PathModifier>,
    pub port: Option<u16>,
    /// Defaults to 302.
    pub status_code: Option<u16>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct UrlRewrite {
    pub hostname: Option<String>,
    pub path: Option<PathModifier>,
}

/// Sends a copy of each request to a second backend.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RequestMirror {
    pub backend_ref: ObjectReference,
    /// Percentage of requests to mirror.
    pub percent: Option<u32>,
    /// Fraction of requests to mirror.
    pub fraction: Option<Value>,
}

/// Permits references from other namespaces.
#[derive(Debug, Clone, Deserialize)]
pub struct ReferenceGrant {
    pub metadata: ObjectMeta,
    #[serde(default)]
    pub spec: ReferenceGrantSpec,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceGrantSpec {
    pub from: Vec<GrantSide>,
    pub to: Vec<GrantSide>,
}

/// An entry of a ReferenceGrant's `from` or `to`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct GrantSide {
    pub group: String,
    pub kind: String,
    /// In `from`: the namespace of the referrer.
    pub namespace: String,
    /// In `to`: restricts the grant to one object.
    pub name: Option<String>,
}
