//! The subset of the Gateway API types (`gateway.networking.k8s.io/v1`) that the proxy reads.

use crate::plan::cache::NamespacedName;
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
    #[serde(default)]
    pub tls: GatewayTls,
    #[serde(default)]
    pub infrastructure: Infrastructure,
    #[serde(default)]
    pub allowed_listeners: AllowedListeners,
    /// Ignored fields, such as `defaultScope`.
    #[serde(flatten)]
    pub other: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct GatewayTls {
    /// Parsed for each listener, so that an unknown structure disables only the HTTPS listeners.
    pub frontend: Option<Value>,
    pub backend: GatewayBackendTls,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewayBackendTls {
    pub client_certificate_ref: Option<ObjectReference>,
}

/// Client certificate validation. Unknown fields are errors, because ignoring one could admit every client.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct FrontendTls {
    pub default: PortTls,
    pub per_port: Vec<PortTlsOverride>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PortTlsOverride {
    pub port: u16,
    pub tls: PortTls,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PortTls {
    pub validation: Option<FrontendValidation>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct FrontendValidation {
    pub ca_certificate_refs: Vec<ObjectReference>,
    /// `AllowValidOnly` (the default) or `AllowInsecureFallback`.
    pub mode: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Infrastructure {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// Not supported.
    pub parameters_ref: Option<Value>,
}

/// Which ListenerSets may attach to a Gateway.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct AllowedListeners {
    pub namespaces: NamespaceFilter,
}

/// Adds listeners to a Gateway.
#[derive(Debug, Clone, Deserialize)]
pub struct ListenerSet {
    pub metadata: ObjectMeta,
    pub spec: ListenerSetSpec,
    #[serde(default)]
    pub status: Value,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListenerSetSpec {
    pub parent_ref: ObjectReference,
    #[serde(default)]
    pub listeners: Vec<Listener>,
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
    pub allowed_routes: AllowedRoutes,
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
    pub namespaces: NamespaceFilter,
    pub kinds: Vec<GroupKind>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct NamespaceFilter {
    /// `All`, `Same`, `Selector` or `None`.
    pub from: Option<String>,
    /// Used if `from` is `Selector`.
    pub selector: Option<LabelSelector>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct GroupKind {
    /// Defaults to the Gateway API group.
    #[serde(default)]
    pub group: Option<String>,
    pub kind: String,
}

/// A reference to a Secret, ConfigMap, Service or parent.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectReference {
    pub group: Option<String>,
    pub kind: Option<String>,
    /// Defaults to the namespace of the referrer.
    pub namespace: Option<String>,
    pub name: String,
    /// The name of a parent's listener, or of a Service's port.
    pub section_name: Option<String>,
    pub port: Option<u16>,
}

impl ObjectReference {
    /// The referenced object, for a referrer in `namespace`.
    pub fn target(&self, namespace: &str) -> NamespacedName {
        NamespacedName::new(self.namespace.as_deref().unwrap_or(namespace), &self.name)
    }

    /// Whether this refers to `kind` of the core group. An absent kind counts as `kind`.
    pub fn is_core(&self, kind: &str) -> bool {
        self.kind.as_deref().is_none_or(|found| found == kind)
            && self.group.as_deref().is_none_or(|group| matches!(group, "" | "core"))
    }

    /// The kind of a parent, or `None` if it is of another API group.
    pub fn parent_kind(&self) -> Option<&str> {
        self.group.as_deref().is_none_or(|group| group == GROUP).then(|| self.kind.as_deref().unwrap_or("Gateway"))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteKind {
    Http,
    Grpc,
    Tls,
    Tcp,
    /// No listener accepts these. They are read to report that in their status.
    Udp,
}

impl RouteKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTPRoute",
            Self::Grpc => "GRPCRoute",
            Self::Tls => "TLSRoute",
            Self::Tcp => "TCPRoute",
            Self::Udp => "UDPRoute",
        }
    }

    pub fn plural(self) -> &'static str {
        match self {
            Self::Http => "httproutes",
            Self::Grpc => "grpcroutes",
            Self::Tls => "tlsroutes",
            Self::Tcp => "tcproutes",
            Self::Udp => "udproutes",
        }
    }
}

/// A route of any [`RouteKind`]. The other kinds have subsets of an HTTPRoute's fields.
#[derive(Debug, Clone, Deserialize)]
pub struct RouteObject {
    pub metadata: ObjectMeta,
    #[serde(default)]
    pub spec: RouteSpec,
    #[serde(default)]
    pub status: Value,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouteSpec {
    /// Kept as raw JSON, because the status echoes each reference.
    pub parent_refs: Vec<Value>,
    pub hostnames: Vec<String>,
    pub rules: Vec<RouteRule>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouteRule {
    /// The rule applies if any of these matches.
    pub matches: Vec<RouteMatch>,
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
pub struct RouteMatch {
    pub path: Option<ValueMatch>,
    pub headers: Vec<ValueMatch>,
    pub query_params: Vec<ValueMatch>,
    pub method: Option<MethodMatch>,
    /// Unknown fields, if the CRD preserves them.
    #[serde(flatten)]
    pub other: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub enum MethodMatch {
    Http(String),
    Grpc(GrpcMethod),
}

/// An absent service or method matches every one.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct GrpcMethod {
    /// `Exact` or `RegularExpression`.
    #[serde(rename = "type")]
    pub how: Option<String>,
    pub service: Option<String>,
    pub method: Option<String>,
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
    pub cors: Option<CorsFilter>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CorsFilter {
    pub allow_origins: Vec<String>,
    pub allow_methods: Vec<String>,
    pub allow_headers: Vec<String>,
    pub expose_headers: Vec<String>,
    pub allow_credentials: bool,
    /// In seconds. Defaults to 5.
    pub max_age: Option<u32>,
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
    pub fraction: Option<Fraction>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub struct Fraction {
    pub numerator: u32,
    /// Defaults to 100.
    pub denominator: Option<u32>,
}

/// Makes the proxy connect to Services with TLS.
#[derive(Debug, Clone, Deserialize)]
pub struct BackendTlsPolicy {
    pub metadata: ObjectMeta,
    pub spec: BackendTlsPolicySpec,
    #[serde(default)]
    pub status: Value,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendTlsPolicySpec {
    pub target_refs: Vec<ObjectReference>,
    pub validation: BackendValidation,
    /// Implementation-specific options. Not supported.
    pub options: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendValidation {
    /// Sent as SNI, and verified unless there are `subject_alt_names`.
    pub hostname: String,
    pub ca_certificate_refs: Vec<ObjectReference>,
    #[serde(rename = "wellKnownCACertificates")]
    pub well_known_ca_certificates: Option<String>,
    pub subject_alt_names: Vec<AltName>,
}

/// Exactly one field is set.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct AltName {
    pub hostname: Option<String>,
    pub uri: Option<String>,
}

/// A ConfigMap with the key `ca.crt`.
#[derive(Debug, Clone, Deserialize)]
pub struct CaConfigMap {
    pub data: CaData,
}

#[derive(Debug, Clone, Deserialize)]
pub struct CaData {
    #[serde(rename = "ca.crt")]
    pub pem: String,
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
