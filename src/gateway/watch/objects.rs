//! The watched kinds, and where each is stored in the cache.

use crate::plan::cache::ObjectCache;
use crate::plan::gateway_api::RouteKind;
use crate::plan::ingress::secrets::SECRET_SELECTOR;
use crate::watch::cluster::{put, put_certificates};
use crate::watch::reflector::{Change, ListWatch};

/// Applies a change to the cache. Returns whether a new plan is needed.
type Put = fn(&mut ObjectCache, Change) -> bool;

#[derive(Clone, Copy)]
pub struct WatchedKind {
    /// Identifies objects read from a file.
    pub kind: &'static str,
    pub source: ListWatch,
    pub put: Put,
}

const fn watched(kind: &'static str, path: &'static str, put: Put) -> WatchedKind {
    WatchedKind { kind, source: ListWatch::all(path), put }
}

/// A kind that the ClusterRole of earlier releases does not cover.
const fn optional(kind: &'static str, path: &'static str, put: Put) -> WatchedKind {
    WatchedKind { kind, source: ListWatch { optional: true, ..ListWatch::all(path) }, put }
}

/// Watched separately, because EndpointSlice changes need no new plan.
pub const ENDPOINT_SLICES: ListWatch = ListWatch::all("/apis/discovery.k8s.io/v1/endpointslices");

/// Every kind that the plan depends on.
pub const WATCHED_KINDS: [WatchedKind; 17] = [
    watched("IngressClass", "/apis/networking.k8s.io/v1/ingressclasses", |cache, change| {
        put(&mut cache.ingress_classes, change)
    }),
    watched("Ingress", "/apis/networking.k8s.io/v1/ingresses", |cache, change| put(&mut cache.ingresses, change)),
    watched("GatewayClass", "/apis/gateway.networking.k8s.io/v1/gatewayclasses", |cache, change| {
        put(&mut cache.gateway_classes, change)
    }),
    watched("Gateway", "/apis/gateway.networking.k8s.io/v1/gateways", |cache, change| put(&mut cache.gateways, change)),
    optional("ListenerSet", "/apis/gateway.networking.k8s.io/v1/listenersets", |cache, change| {
        put(&mut cache.listener_sets, change)
    }),
    watched("HTTPRoute", "/apis/gateway.networking.k8s.io/v1/httproutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Http), change)
    }),
    optional("GRPCRoute", "/apis/gateway.networking.k8s.io/v1/grpcroutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Grpc), change)
    }),
    optional("TLSRoute", "/apis/gateway.networking.k8s.io/v1/tlsroutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Tls), change)
    }),
    optional("TCPRoute", "/apis/gateway.networking.k8s.io/v1/tcproutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Tcp), change)
    }),
    optional("UDPRoute", "/apis/gateway.networking.k8s.io/v1/udproutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Udp), change)
    }),
    optional("BackendTLSPolicy", "/apis/gateway.networking.k8s.io/v1/backendtlspolicies", |cache, change| {
        put(&mut cache.backend_tls_policies, change)
    }),
    // The version that every release of the Gateway API serves.
    watched("ReferenceGrant", "/apis/gateway.networking.k8s.io/v1beta1/referencegrants", |cache, change| {
        put(&mut cache.grants, change)
    }),
    watched("Namespace", "/api/v1/namespaces", |cache, change| put(&mut cache.namespaces, change)),
    watched("Service", "/api/v1/services", |cache, change| put(&mut cache.services, change)),
    WatchedKind {
        kind: "ConfigMap",
        source: ListWatch {
            filter: |config_map| config_map["data"]["ca.crt"].is_string(),
            optional: true,
            ..ListWatch::all("/api/v1/configmaps")
        },
        put: |cache, change| put(&mut cache.ca_config_maps, change),
    },
    WatchedKind {
        kind: "Secret",
        source: ListWatch { field_selector: "type=kubernetes.io/tls", ..ListWatch::all("/api/v1/secrets") },
        put: |cache, change| put_certificates(&mut cache.certificates, change),
    },
    WatchedKind {
        kind: "Secret",
        source: ListWatch { field_selector: SECRET_SELECTOR, ..ListWatch::all("/api/v1/secrets") },
        put: |cache, change| put(&mut cache.secrets, change),
    },
];
