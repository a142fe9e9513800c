//! A pod as an endpoint of a Service.

use k8s_openapi::api::core::v1::{ObjectReference, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_reconciler::pod_summary::{DnsName, PodNetwork};
use raftsman_reconciler::{PodSummary, pods};
use raftsman_state::{Key, Object};

/// The endpoint-relevant fields of a pod that has an IP and has not terminated.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Member<'a> {
    key: &'a Key,
    uid: &'a str,
    pub network: &'a PodNetwork,
    pub node: Option<&'a str>,
    /// The pod is ready, even if it is terminating.
    pub serving: bool,
    pub terminating: bool,
}

impl<'a> Member<'a> {
    /// `None` if the pod has no IP or has terminated.
    pub fn from_pod(object: &'a Object) -> Option<Self> {
        let pod = PodSummary::of(object);
        Some(Self {
            key: &object.key,
            uid: &object.meta.uid,
            network: pod.network.as_deref()?,
            node: pods::bound_node(object),
            serving: pod.ready,
            terminating: pod.deleting,
        })
    }

    pub fn reference(&self) -> ObjectReference {
        ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: Some(self.key.namespace().to_owned()),
            name: Some(self.key.name().to_owned()),
            uid: Some(self.uid.to_owned()),
            ..ObjectReference::default()
        }
    }

    /// The pod's first address of a family.
    pub fn ip(&self, wanted: &str) -> Option<&'a str> {
        self.network.ips().find(|ip| family(ip) == wanted)
    }

    /// The pod's hostname, if its subdomain is this Service.
    pub fn hostname(&self, service: &Service) -> Option<String> {
        let DnsName { hostname, subdomain } = self.network.dns_name.as_deref()?;
        (service.metadata.name.as_ref() == Some(subdomain)).then(|| hostname.clone())
    }

    /// The number of a Service's port in this pod; `None` if the pod has no port of the name.
    pub fn port(&self, port: &ServicePort) -> Option<i32> {
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        match port.target_port.as_ref() {
            None | Some(IntOrString::Int(0)) => Some(port.port),
            Some(IntOrString::Int(number)) => Some(*number),
            Some(IntOrString::String(name)) if name.is_empty() => Some(port.port),
            Some(IntOrString::String(name)) => self.network.port(name, protocol),
        }
    }
}

/// The family of an address, as `EndpointSlice.addressType` names it.
pub(super) fn family(ip: &str) -> &'static str {
    if ip.contains(':') { "IPv6" } else { "IPv4" }
}
