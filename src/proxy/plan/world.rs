//! What the plan is made of: the cluster's objects as a client of the API sees them.

use crate::plan::gateway_api::{Gateway, GatewayClass, HttpRoute, ReferenceGrant};
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// An object's namespace and name; what belongs to no namespace has an empty one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl Name {
    /// Of both.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// An object's.
    pub fn of(metadata: &ObjectMeta) -> Self {
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        Self { namespace: text(&metadata.namespace), name: text(&metadata.name) }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" => formatter.write_str(&self.name),
            namespace => write!(formatter, "{namespace}/{}", self.name),
        }
    }
}

/// Objects of one kind.
pub type Objects<T> = BTreeMap<Name, Arc<T>>;

/// A Secret with a certificate and its key, or what is wrong with it.
pub type Certificate = Result<Arc<CertifiedKey>, String>;

/// All that is looked at.
#[derive(Debug, Default)]
pub struct World {
    /// IngressClasses.
    pub ingress_classes: Objects<IngressClass>,
    /// Ingresses.
    pub ingresses: Objects<Ingress>,
    /// GatewayClasses.
    pub gateway_classes: Objects<GatewayClass>,
    /// Gateways.
    pub gateways: Objects<Gateway>,
    /// HTTPRoutes.
    pub routes: Objects<HttpRoute>,
    /// ReferenceGrants.
    pub grants: Objects<ReferenceGrant>,
    /// Namespaces.
    pub namespaces: Objects<Namespace>,
    /// Services.
    pub services: Objects<Service>,
    /// Secrets of type `kubernetes.io/tls`.
    pub certificates: Objects<Certificate>,
    /// EndpointSlices by their Services.
    pub slices: BTreeMap<Name, BTreeMap<Name, Arc<EndpointSlice>>>,
    /// The Service under which each EndpointSlice is kept in `slices`.
    pub slice_services: BTreeMap<Name, Name>,
}

/// Which of the cluster's objects are this proxy's, and where it is reached.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `spec.controller` of its IngressClasses.
    pub ingress_controller: String,
    /// `spec.controllerName` of its GatewayClasses.
    pub gateway_controller: String,
    /// Ports that clients use, without TLS.
    pub plain: Vec<u16>,
    /// Ports that clients use, with TLS.
    pub tls: Vec<u16>,
    /// The Service before the proxies: its addresses are theirs.
    pub service: Option<Name>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            ingress_controller: "raftsman.io/ingress".to_owned(),
            gateway_controller: "raftsman.io/gateway".to_owned(),
            plain: vec![80],
            tls: vec![443],
            service: None,
        }
    }
}

/// Since when an object is there; the oldest has precedence.
pub fn created(metadata: &ObjectMeta) -> jiff::Timestamp {
    metadata.creation_timestamp.as_ref().map_or(jiff::Timestamp::MAX, |time| time.0)
}
