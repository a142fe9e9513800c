//! The watched kinds, and where each is stored in the cache.

use crate::plan::cache::ObjectCache;
use crate::plan::gateway_api::RouteKind;
use crate::plan::ingress::secrets::{self, SECRET_SELECTOR};
use crate::watch::cluster::{put, put_certificates};
use crate::watch::reflector::{Change, ListWatch};
use crate::watch::relevance::{put_host_record, put_ingress, put_namespace, put_referenced};

/// Applies a change to the cache. Returns whether a new plan is needed.
type Put = fn(&mut ObjectCache, Change) -> bool;

#[derive(Clone, Copy)]
pub struct WatchedKind {
    /// Identifies objects read from a file.
    pub kind: &'static str,
    pub source: ListWatch,
    pub put: Put,
    /// Whether other objects may refer to this kind. The watch starts only then, because every proxy would otherwise
    /// receive all ConfigMaps and Secrets of the cluster.
    pub is_needed: fn(&ObjectCache) -> bool,
}

const fn watched(kind: &'static str, path: &'static str, put: Put) -> WatchedKind {
    WatchedKind { kind, source: ListWatch::all(path), put, is_needed: |_| true }
}

fn refers_to_config_maps(cache: &ObjectCache) -> bool {
    !cache.backend_tls_policies.is_empty() || cache.gateways.values().any(|gateway| gateway.spec.tls.frontend.is_some())
}

/// Annotations such as `auth-secret`, `auth-tls-secret` and `proxy-ssl-secret`.
fn annotations_refer_to_secrets(cache: &ObjectCache) -> bool {
    let annotations = cache.ingresses.values().filter_map(|ingress| ingress.metadata.annotations.as_ref());
    annotations.flatten().any(|(key, _)| key.ends_with("-secret"))
}

/// Watched separately, because EndpointSlice changes need no new plan.
pub const ENDPOINT_SLICES: ListWatch = ListWatch::all("/apis/discovery.k8s.io/v1/endpointslices");

/// Every kind that the plan depends on.
pub const WATCHED_KINDS: [WatchedKind; 18] = [
    WatchedKind {
        kind: "ConfigMap",
        source: ListWatch { field_selector: "metadata.name=gateway-hosts", ..ListWatch::all("/api/v1/configmaps") },
        put: put_host_record,
        is_needed: |_| true,
    },
    watched("IngressClass", "/apis/networking.k8s.io/v1/ingressclasses", |cache, change| {
        put(&mut cache.ingress_classes, change)
    }),
    watched("Ingress", "/apis/networking.k8s.io/v1/ingresses", put_ingress),
    watched("GatewayClass", "/apis/gateway.networking.k8s.io/v1/gatewayclasses", |cache, change| {
        put(&mut cache.gateway_classes, change)
    }),
    watched("Gateway", "/apis/gateway.networking.k8s.io/v1/gateways", |cache, change| put(&mut cache.gateways, change)),
    watched("ListenerSet", "/apis/gateway.networking.k8s.io/v1/listenersets", |cache, change| {
        put(&mut cache.listener_sets, change)
    }),
    watched("HTTPRoute", "/apis/gateway.networking.k8s.io/v1/httproutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Http), change)
    }),
    watched("GRPCRoute", "/apis/gateway.networking.k8s.io/v1/grpcroutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Grpc), change)
    }),
    watched("TLSRoute", "/apis/gateway.networking.k8s.io/v1/tlsroutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Tls), change)
    }),
    watched("TCPRoute", "/apis/gateway.networking.k8s.io/v1/tcproutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Tcp), change)
    }),
    watched("UDPRoute", "/apis/gateway.networking.k8s.io/v1/udproutes", |cache, change| {
        put(cache.routes_mut(RouteKind::Udp), change)
    }),
    watched("BackendTLSPolicy", "/apis/gateway.networking.k8s.io/v1/backendtlspolicies", |cache, change| {
        put(&mut cache.backend_tls_policies, change)
    }),
    // The version that every release of the Gateway API serves.
    watched("ReferenceGrant", "/apis/gateway.networking.k8s.io/v1beta1/referencegrants", |cache, change| {
        put(&mut cache.grants, change)
    }),
    watched("Namespace", "/api/v1/namespaces", put_namespace),
    watched("Service", "/api/v1/services", |cache, change| put_referenced(&mut cache.services, change, put)),
    WatchedKind {
        kind: "ConfigMap",
        source: ListWatch {
            filter: |config_map| config_map["data"]["ca.crt"].is_string(),
            ..ListWatch::all("/api/v1/configmaps")
        },
        put: |cache, change| put_referenced(&mut cache.ca_config_maps, change, put),
        is_needed: refers_to_config_maps,
    },
    WatchedKind {
        kind: "Secret",
        source: ListWatch { field_selector: "type=kubernetes.io/tls", ..ListWatch::all("/api/v1/secrets") },
        put: |cache, change| put_referenced(&mut cache.certificates, change, put_certificates),
        is_needed: |_| true,
    },
    WatchedKind {
        kind: "Secret",
        source: ListWatch {
            field_selector: SECRET_SELECTOR,
            filter: secrets::is_usable,
            ..ListWatch::all("/api/v1/secrets")
        },
        put: |cache, change| put_referenced(&mut cache.secrets, change, put),
        is_needed: annotations_refer_to_secrets,
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::testing::{BASE_OBJECTS, cache_from_yaml};

    #[test]
    fn config_maps_and_other_secrets_are_watched_only_if_referred_to() {
        let unneeded = |object: &str| {
            let cache = cache_from_yaml(&format!("{BASE_OBJECTS}{object}"));
            WATCHED_KINDS
                .iter()
                .filter(|watched| !(watched.is_needed)(&cache))
                .map(|watched| watched.kind)
                .collect::<Vec<_>>()
        };

        let gateway = "kind: Gateway\nmetadata: { name: a }\nspec: { gatewayClassName: ours, tls: {} }";
        assert_eq!(unneeded(gateway), ["ConfigMap", "Secret"]);
        assert_eq!(unneeded(&gateway.replace("{}", "{ frontend: {} }")), ["Secret"]);
        assert_eq!(unneeded("kind: BackendTLSPolicy\nmetadata: { name: a }\nspec: {}"), ["Secret"]);

        let ingress = "kind: Ingress\nmetadata: { annotations: { nginx.ingress.kubernetes.io/auth-secret: a } }";
        assert_eq!(unneeded(ingress), ["ConfigMap"]);
    }
}
