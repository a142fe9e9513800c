//! Reads the properties and endpoints of a local Service, and divides the endpoints into shards.

use super::SLICE_SERVICE_LABEL;
use super::report::{Endpoint, EndpointGroup, IpFamily, MAX_ENDPOINTS_PER_SHARD, MAX_SHARDS, Port, Properties};
use crate::membership::json_of;
use ipnet::IpNet;
use raftsman_apimachinery::format;
use raftsman_apimachinery::value::At;
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES};
use raftsman_state::{Key, View};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const DEFAULT_AFFINITY_SECONDS: u32 = 10_800;

fn field<T: DeserializeOwned>(object: &Value, path: &str) -> Option<T> {
    T::deserialize(object.at(path)).ok()
}

/// Skips a slice's port without a valid number, which the nodes do not proxy either.
fn ports(list: &[Value]) -> Vec<Port> {
    let parsed = list.iter().filter_map(|port| serde_json::from_value::<Port>(port.clone()).ok());
    let parsed = parsed.filter(|port| port.port != 0);
    parsed.map(|port| Port { app_protocol: port.app_protocol.filter(|name| !name.is_empty()), ..port }).collect()
}

pub fn properties(service: &Value, export: &Value) -> Properties {
    let timeout = field(service, "spec.sessionAffinityConfig.clientIP.timeoutSeconds");
    let has_affinity = service.text("spec.sessionAffinity") == "ClientIP";
    Properties {
        headless: service.text("spec.clusterIP") == "None",
        ports: ports(service.list("spec.ports")),
        ip_families: field(service, "spec.ipFamilies").unwrap_or_else(|| vec![IpFamily::V4]),
        affinity_seconds: has_affinity.then(|| timeout.unwrap_or(DEFAULT_AFFINITY_SECONDS)),
        node_local: service.text("spec.internalTrafficPolicy") == "Local",
        traffic_distribution: field(service, "spec.trafficDistribution"),
        labels: field(export, "spec.exportedLabels").unwrap_or_default(),
        annotations: field(export, "spec.exportedAnnotations").unwrap_or_default(),
    }
}

/// A Service's endpoints, independent of how they are spread over EndpointSlices.
#[derive(Debug, Default)]
pub struct LocalEndpoints {
    groups: BTreeMap<(IpFamily, Vec<Port>), BTreeMap<IpAddr, Endpoint>>,
    /// Addresses outside the pod ranges, which other clusters cannot reach.
    pub unroutable: BTreeSet<IpAddr>,
}

impl LocalEndpoints {
    pub fn read(view: &View, service: &Key, pod_ranges: &[IpNet]) -> Self {
        let mut collected = Self::default();
        let slices = view.list(&ENDPOINT_SLICES, Some(service.namespace()));
        for slice in slices.filter(|slice| slice.meta.label(SLICE_SERVICE_LABEL) == Some(service.name())) {
            collected.add_slice(&json_of(slice), pod_ranges);
        }
        collected
    }

    fn add_slice(&mut self, slice: &Value, pod_ranges: &[IpNet]) {
        let mut target_ports = ports(slice.list("ports"));
        target_ports.sort();

        for endpoint in slice.list("endpoints").iter().filter_map(parse_endpoint) {
            if !pod_ranges.iter().any(|range| range.contains(&endpoint.address)) {
                self.unroutable.insert(endpoint.address);
                continue;
            }

            let group = self.groups.entry((IpFamily::of(endpoint.address), target_ports.clone())).or_default();
            // A new pod may have the address of one that is still listed.
            if group.get(&endpoint.address).is_none_or(|listed| !listed.ready) {
                group.insert(endpoint.address, endpoint);
            }
        }
    }

    /// At least `minimum` shards, and the number of endpoints that did not fit. An address's hash chooses its shard, so
    /// a change of one endpoint rewrites one report.
    pub fn shards(&self, minimum: u32) -> (Vec<Vec<EndpointGroup>>, usize) {
        let mut count = minimum.clamp(1, MAX_SHARDS).next_power_of_two();
        loop {
            let (shards, omitted) = self.divide(count as usize);
            if omitted == 0 || count >= MAX_SHARDS {
                return (shards, omitted);
            }
            count *= 2;
        }
    }

    fn divide(&self, count: usize) -> (Vec<Vec<EndpointGroup>>, usize) {
        let mut shards: Vec<Vec<EndpointGroup>> = vec![Vec::new(); count];
        let mut sizes = vec![0_usize; count];
        let mut omitted = 0;

        for ((family, ports), endpoints) in &self.groups {
            let mut parts: BTreeMap<usize, Vec<Endpoint>> = BTreeMap::new();
            for (address, endpoint) in endpoints {
                // The low bits of FNV-1a depend only on the low bits of its input.
                let index = (objects::hash(&[address.to_string().as_str()]) >> 24) as usize % count;
                if sizes[index] == MAX_ENDPOINTS_PER_SHARD {
                    omitted += 1;
                } else {
                    sizes[index] += 1;
                    parts.entry(index).or_default().push(endpoint.clone());
                }
            }

            for (index, endpoints) in parts {
                shards[index].push(EndpointGroup { family: *family, ports: ports.clone(), endpoints });
            }
        }

        (shards, omitted)
    }
}

/// `None` for an endpoint that is not an IP address.
fn parse_endpoint(endpoint: &Value) -> Option<Endpoint> {
    let ready = field(endpoint, "conditions.ready").unwrap_or(true);
    let text = |path: &str| Some(endpoint.text(path).to_owned()).filter(|text| !text.is_empty());
    Some(Endpoint {
        address: endpoint.list("addresses").first()?.as_str()?.parse().ok()?,
        ready,
        serving: field(endpoint, "conditions.serving").unwrap_or(ready),
        terminating: endpoint.flag("conditions.terminating"),
        hostname: text("hostname"),
        node: text("nodeName"),
        // The API server does not validate a slice's zone.
        zone: text("zone").filter(|zone| format::label_value(zone).is_empty()),
    })
}
