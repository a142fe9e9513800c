//! Builds the objects of one import: the ServiceImport, the derived Service and its EndpointSlices.

use super::report::{Endpoint, EndpointGroup, IpFamily, Port, Properties, TrafficDistribution};
use super::sources::Source;
use super::{API_VERSION, SLICE_SERVICE_LABEL};
use raftsman_api::clusterset::{SERVICE_NAME_LABEL, SOURCE_CLUSTER_LABEL, derived_name};
use raftsman_apimachinery::value::set;
use raftsman_reconciler::objects;
use raftsman_state::{Key, Object};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// On a ServiceImport: the name of its derived Service. The controller changes no ServiceImport without it.
pub const DERIVED_SERVICE_ANNOTATION: &str = "federation.raftsman.io/derived-service";
const MANAGED_BY_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "raftsman-federation";

/// The name of the import that a derived Service implements.
pub fn import_of_service(service: &Object) -> Option<&str> {
    service.meta.label(SERVICE_NAME_LABEL).filter(|import| derived_name(import) == service.key.name())
}

/// The name of the import that an imported EndpointSlice belongs to.
pub fn import_of_slice(slice: &Object) -> Option<&str> {
    slice.meta.label(SERVICE_NAME_LABEL).filter(|_| slice.meta.label(MANAGED_BY_LABEL) == Some(MANAGER))
}

/// A Service as this cluster imports it.
pub struct Import<'a> {
    pub key: &'a Key,
    pub local_cluster: &'a str,
    pub sources: &'a [Source],
    /// Merged from the sources, with only those IP families that this cluster has.
    pub properties: Properties,
}

impl Import<'_> {
    pub fn service_import(&self, ips: &[Value]) -> Value {
        let mut spec = self.common_spec();
        set(&mut spec, "type", if self.properties.headless { "Headless" } else { "ClusterSetIP" });
        set(&mut spec, "ports", json!(self.properties.ports));
        if !ips.is_empty() {
            set(&mut spec, "ips", ips.to_vec());
        }

        let mut annotations = self.properties.annotations.clone();
        annotations.insert(DERIVED_SERVICE_ANNOTATION.to_owned(), derived_name(self.key.name()));

        json!({
            "apiVersion": API_VERSION,
            "kind": "ServiceImport",
            "metadata": {
                "namespace": self.key.namespace(),
                "name": self.key.name(),
                "labels": self.properties.labels,
                "annotations": annotations,
            },
            "spec": spec,
        })
    }

    /// A Service without a selector. The API server allocates its cluster IPs, which become the clusterset IPs.
    pub fn service(&self, owner: &Object) -> Value {
        let port = |port: &Port| {
            let mut declared = json!(Port { name: self.port_name(port), ..port.clone() });
            set(&mut declared, "targetPort", port.port);
            declared
        };

        let mut spec = self.common_spec();
        set(&mut spec, "type", "ClusterIP");
        set(&mut spec, "ports", self.properties.ports.iter().map(port).collect::<Vec<_>>());
        let is_dual_stack = self.properties.ip_families.len() > 1;
        set(&mut spec, "ipFamilyPolicy", if is_dual_stack { "RequireDualStack" } else { "SingleStack" });
        if self.properties.headless {
            set(&mut spec, "clusterIP", "None");
        }

        let labels = json!({ SERVICE_NAME_LABEL: self.key.name() });
        let metadata = self.metadata(&derived_name(self.key.name()), labels, owner);
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec })
    }

    /// The EndpointSlices by name: one for each group of endpoints in each shard.
    pub fn slices(&self, owner: &Object) -> BTreeMap<String, Value> {
        let mut slices = BTreeMap::new();
        for source in self.sources {
            for shard in &source.shards {
                slices.extend(shard.groups.iter().filter_map(|group| self.slice(source, shard.shard, group, owner)));
            }
        }
        slices
    }

    fn slice(&self, source: &Source, shard: u32, group: &EndpointGroup, owner: &Object) -> Option<(String, Value)> {
        let ports: Vec<Value> = group.ports.iter().filter_map(|target| self.slice_port(source, target)).collect();
        // The address records of a headless Service do not depend on ports.
        let serves_no_port = ports.is_empty() && !self.properties.headless;
        if serves_no_port || !self.properties.ip_families.contains(&group.family) {
            return None;
        }

        let service = derived_name(self.key.name());
        let identity = json!([shard, group.family, group.ports]).to_string();
        let name = format!("{service}-{}-{:016x}", source.cluster, objects::hash(&[identity.as_str()]));
        let labels = json!({
            SLICE_SERVICE_LABEL: service,
            SERVICE_NAME_LABEL: self.key.name(),
            SOURCE_CLUSTER_LABEL: source.cluster,
            MANAGED_BY_LABEL: MANAGER,
        });

        let is_local = source.cluster == self.local_cluster;
        let endpoints: Vec<Value> = group.endpoints.iter().map(|endpoint| self.endpoint(endpoint, is_local)).collect();
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": self.metadata(&name, labels, owner),
            "addressType": group.family,
            "ports": ports,
            "endpoints": endpoints,
        });
        Some((name, slice))
    }

    /// `None` if the source's port of this name lost a conflict: a port leads only to clusters that have it.
    fn slice_port(&self, source: &Source, target: &Port) -> Option<Value> {
        let is_target = |port: &&Port| port.name == target.name && port.protocol == target.protocol;
        let declared = source.properties().ports.iter().find(is_target)?;
        let imported = self.properties.ports.iter().find(is_target).filter(|port| port.port == declared.port)?;
        let mut port = json!(target);
        set(&mut port, "name", self.port_name(imported));
        Some(port)
    }

    fn endpoint(&self, endpoint: &Endpoint, is_local: bool) -> Value {
        let mut object = json!({
            "addresses": [endpoint.address],
            "conditions": { "ready": endpoint.ready, "serving": endpoint.serving, "terminating": endpoint.terminating },
        });

        // Node names are unique only within a cluster, so a node would mistake a remote endpoint for its own.
        let node = endpoint.node.as_deref().filter(|_| is_local);
        let zone = endpoint.zone.as_deref();
        for (path, value) in [("hostname", endpoint.hostname.as_deref()), ("zone", zone), ("nodeName", node)] {
            if let Some(value) = value {
                set(&mut object, path, value);
            }
        }

        // Nodes first choose their own cluster, and then follow these hints within it.
        if let Some(distribution) = self.properties.traffic_distribution.filter(|_| is_local && endpoint.ready) {
            let node = node.filter(|_| distribution == TrafficDistribution::SameNode);
            for (path, name) in [("hints.forZones", zone), ("hints.forNodes", node)] {
                if let Some(name) = name {
                    set(&mut object, path, json!([{ "name": name }]));
                }
            }
        }

        object
    }

    /// The port's name in the derived Service. A Service with several ports must name them all, but the union of
    /// several Services' ports may contain one without a name.
    fn port_name(&self, port: &Port) -> String {
        let ports = &self.properties.ports;
        if !port.name.is_empty() || ports.len() == 1 {
            return port.name.clone();
        }
        let mut candidates = (0..ports.len()).map(|number| format!("unnamed-{number}"));
        candidates.find(|name| ports.iter().all(|port| port.name != *name)).unwrap_or_default()
    }

    /// The fields that a ServiceImport and a Service have in common.
    fn common_spec(&self) -> Value {
        let Properties { ip_families, affinity_seconds, node_local, traffic_distribution, .. } = &self.properties;
        let mut spec = json!({
            "ipFamilies": ip_families,
            "sessionAffinity": if affinity_seconds.is_some() { "ClientIP" } else { "None" },
            "internalTrafficPolicy": if *node_local { "Local" } else { "Cluster" },
        });

        if let Some(seconds) = affinity_seconds {
            set(&mut spec, "sessionAffinityConfig.clientIP.timeoutSeconds", *seconds);
        }
        if let Some(distribution) = traffic_distribution {
            set(&mut spec, "trafficDistribution", json!(distribution));
        }

        spec
    }

    fn metadata(&self, name: &str, labels: Value, owner: &Object) -> Value {
        let owner = objects::controller_reference(API_VERSION, "ServiceImport", self.key.name(), &owner.meta.uid);
        json!({ "namespace": self.key.namespace(), "name": name, "labels": labels, "ownerReferences": [owner] })
    }
}

/// The first IP family of a Service or a ServiceImport. That of a Service cannot be changed.
pub fn primary_family(service: &Value) -> Option<IpFamily> {
    serde_json::from_value(service["spec"]["ipFamilies"][0].clone()).ok()
}
