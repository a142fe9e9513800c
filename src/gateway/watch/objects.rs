//! The watched kinds, and where each is stored in the cache.

use crate::plan::cache::ObjectCache;
use crate::watch::cluster::{put, put_certificates};
use crate::watch::reflector::{Change, ListWatch};

#[derive(Clone, Copy)]
pub struct WatchedKind {
    /// Identifies objects read from a file.
    pub kind: &'static str,
    pub source: ListWatch,
    /// Applies a change to the cache.
    pub put: fn(&mut ObjectCache, Change),
}

const fn watched(kind: &'static str, path: &'static str, put: fn(&mut ObjectCache, Change)) -> WatchedKind {
    WatchedKind { kind, source: ListWatch { path, field_selector: "" }, put }
}

/// Watched separately, because EndpointSlice changes need no new plan.
pub const ENDPOINT_SLICES: ListWatch =
    ListWatch { path: "/apis/discovery.k8s.io/v1/endpointslices", field_selector: "" };

/// Every kind that the plan depends on.
pub const WATCHED_KINDS: [WatchedKind; 9] = [
    watched("IngressClass", "/apis/networking.k8s.io/v1/ingressclasses", |cache, change| {
        put(&mut cache.ingress_classes, change);
    }),
    watched("Ingress", "/apis/networking.k8s.io/v1/ingresses", |cache, change| put(&mut cache.ingresses, change)),
    watched("GatewayClass", "/apis/gateway.networking.k8s.io/v1/gatewayclasses", |cache, change| {
        put(&mut cache.gateway_classes, change);
    }),
    watched("Gateway", "/apis/gateway.networking.k8s.io/v1/gateways", |cache, change| {
        put(&mut cache.gateways, change);
    }),
    watched("HTTPRoute", "/apis/gateway.networking.k8s.io/v1/httproutes", |cache, change| {
        put(&mut cache.routes, change);
    }),
    // The version that every release of the Gateway API serves.
    watched("ReferenceGrant", "/apis/gateway.networking.k8s.io/v1beta1/referencegrants", |cache, change| {
        put(&mut cache.grants, change);
    }),
    watched("Namespace", "/api/v1/namespaces", |cache, change| put(&mut cache.namespaces, change)),
    watched("Service", "/api/v1/services", |cache, change| put(&mut cache.services, change)),
    WatchedKind {
        kind: "Secret",
        source: ListWatch { path: "/api/v1/secrets", field_selector: "type=kubernetes.io/tls" },
        put: |cache, change| put_certificates(&mut cache.certificates, change),
    },
];
