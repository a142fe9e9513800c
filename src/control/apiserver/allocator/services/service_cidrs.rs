//! The ranges that cluster IPs are allocated from: the configured service CIDR, and additional ready ServiceCIDR
//! objects.

use crate::config::ApiConfig;
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use raftsman_state::{Compare, Key, Resource, View};

const RESOURCE: &str = "networking.k8s.io/servicecidrs";

#[derive(Debug, Clone, PartialEq)]
pub(super) struct ServiceRange {
    pub cidr: IpNet,
    /// The ServiceCIDR object that defines the range; `None` for the configured one.
    object: Option<Key>,
}

impl ServiceRange {
    /// The condition for allocating from this range: its ServiceCIDR must not be terminating, or the finalizer that
    /// waits for the last IP could miss a new one.
    pub fn precondition(&self) -> Option<Compare> {
        self.object.clone().map(Compare::NotDeleting)
    }
}

fn is_ready(range: &ServiceCIDR) -> bool {
    let conditions = range.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Returns the ranges of one IP family, the configured one first.
pub(super) fn ranges(view: &View, config: &ApiConfig, ipv4: bool) -> Vec<ServiceRange> {
    let configured = config.service_cidr.iter().map(|cidr| ServiceRange { cidr: *cidr, object: None });
    let mut all: Vec<ServiceRange> = configured.filter(|range| range.cidr.addr().is_ipv4() == ipv4).collect();

    for object in view.list(&Resource::from(RESOURCE), None).filter(|object| !object.meta.deleting) {
        let Some(range) = object.typed(decoded::<ServiceCIDR>).ok().filter(|range| is_ready(range)) else { continue };
        let cidrs = range.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
        for cidr in cidrs.filter_map(|cidr| cidr.parse::<IpNet>().ok()) {
            if cidr.addr().is_ipv4() == ipv4 && !all.iter().any(|known| known.cidr == cidr) {
                all.push(ServiceRange { cidr, object: Some(object.key.clone()) });
            }
        }
    }

    all
}
use raftsman_decode::decoded;
