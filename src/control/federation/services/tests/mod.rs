//! The requirements of KEP-1645, on in-memory clusters whose reports pass the hub's validation.

mod conflicts;
mod lifecycle;
mod validation;

use super::export::ExportController;
use super::import::ImportController;
use super::{SERVICE_EXPORTS, SERVICE_IMPORTS, validate};
use crate::membership::{CLUSTER_REPORTS, LocalCluster, Member, json_of, membership_key};
use crate::model::NAMESPACE;
use ipnet::IpNet;
use raftsman_api::clusterset::derived_name;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{ENDPOINT_SLICES, SERVICES};
use raftsman_reconciler::testing::Cluster;
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};

const NAMES: [&str; 3] = ["east", "east-2", "west"];

fn key(resource: &Resource) -> Key {
    Key::new(resource, "shop", "web")
}

fn derived_key() -> Key {
    Key::new(&SERVICES, "shop", &derived_name("web"))
}

fn pod_cidrs(index: usize) -> Vec<IpNet> {
    vec![format!("10.{}.0.0/16", index + 1).parse().unwrap()]
}

fn namespace() -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
}

fn port(name: &str, number: u16) -> Value {
    let mut port = json!({"port": number, "protocol": "TCP"});
    if !name.is_empty() {
        set(&mut port, "name", name);
    }
    port
}

struct Federation {
    clusters: Vec<Cluster>,
}

impl Federation {
    /// Three clusters with the namespace `shop`.
    fn new() -> Self {
        let mut clusters = Vec::new();
        for (index, name) in NAMES.into_iter().enumerate() {
            let mut cluster = Cluster::default();
            let local = LocalCluster { name: name.to_owned(), pod_cidrs: pod_cidrs(index), ..LocalCluster::default() };
            cluster.put(json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"namespace": NAMESPACE, "name": membership_key().name()},
                "data": {"cluster": json!(local).to_string()},
            }));
            cluster.put(namespace());
            clusters.push(cluster);
        }

        Self { clusters }
    }

    /// Creates the Service `web` with `fields` in its spec, and one endpoint whose target ports are 8000 higher.
    fn deploy(&mut self, index: usize, fields: Value) {
        let mut spec = json!({"clusterIP": "10.96.0.7", "ipFamilies": ["IPv4"], "ports": [port("http", 80)]});
        spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let target = |it: &Value| port(it.text("name"), u16::try_from(it.int("port").unwrap()).unwrap() + 8000);
        let ports: Vec<Value> = spec.list("ports").iter().map(target).collect();

        let cluster = &mut self.clusters[index];
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Service", "spec": spec,
            "metadata": {"namespace": "shop", "name": "web", "labels": {"own": "x"}, "annotations": {"own": "x"}},
        }));

        let address = format!("10.{}.0.5", index + 1);
        cluster.put(json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "ports": ports,
            "metadata": {"namespace": "shop", "name": "web", "labels": {"kubernetes.io/service-name": "web"}},
            "endpoints": [{"addresses": [address], "hostname": "web-0", "nodeName": "n1", "zone": "a"}],
        }));
    }

    /// Creates a ServiceExport that is newer than all before it.
    fn export_with(&mut self, index: usize, spec: Value) {
        self.clusters.iter_mut().for_each(|cluster| cluster.advance(10));
        self.clusters[index].put(json!({
            "apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport",
            "metadata": {"namespace": "shop", "name": "web"}, "spec": spec,
        }));
        self.settle();
    }

    fn export(&mut self, index: usize, fields: Value) {
        self.deploy(index, fields);
        self.export_with(index, json!({}));
    }

    fn unexport(&mut self, index: usize) {
        self.clusters[index].remove(&key(&SERVICE_EXPORTS));
        self.settle();
    }

    /// Runs one cluster's controllers, and allocates a cluster IP like the API server.
    fn settle_cluster(&mut self, index: usize) {
        let cluster = &mut self.clusters[index];
        cluster.settle(&[&ExportController, &ImportController]);
        if cluster.view().get(&derived_key()).is_some_and(|service| !json_of(service).has("spec.clusterIP")) {
            cluster.edit(&derived_key(), |service| {
                let requested = service["spec"]["clusterIPs"][0].as_str();
                let ip = requested.map_or_else(|| format!("10.96.{index}.9"), str::to_owned);
                set(service, "spec.clusterIP", ip.as_str());
                set(service, "spec.clusterIPs", json!([ip]));
            });
            cluster.settle(&[&ExportController, &ImportController]);
        }
    }

    /// Runs all controllers, copies the reports like the hub, and runs the controllers again.
    fn settle(&mut self) {
        let mut copies = Vec::new();
        for (index, name) in NAMES.into_iter().enumerate() {
            self.settle_cluster(index);
            let member = Member { pod_cidrs: pod_cidrs(index), ..Member::default() };
            let view = self.clusters[index].view();
            for report in view.list(&CLUSTER_REPORTS, None) {
                let stored = json_of(report);
                validate(&member, stored.at("spec.content")).unwrap();
                copies.push(json!({
                    "apiVersion": stored["apiVersion"], "kind": "PeerReport", "spec": stored["spec"],
                    "metadata": {"namespace": NAMESPACE, "name": format!("{name}.{}", report.key.name())},
                }));
            }
        }

        for index in 0..NAMES.len() {
            for copy in &copies {
                self.clusters[index].put(copy.clone());
            }
            self.settle_cluster(index);
        }
    }

    fn import(&self, index: usize) -> Value {
        self.clusters[index].view().get(&key(&SERVICE_IMPORTS)).map(|import| json_of(import)).unwrap_or_default()
    }

    /// `STATUS REASON`.
    fn condition(&self, index: usize, resource: &Resource, kind: &str) -> String {
        let object = self.clusters[index].json(&key(resource));
        let condition = meta::condition(&object, kind).unwrap();
        format!("{} {}", condition.text("status"), condition.text("reason"))
    }

    fn slices(&self, index: usize) -> Vec<Value> {
        let view = self.clusters[index].view();
        let imported = view.list(&ENDPOINT_SLICES, None).filter(|slice| slice.key.name() != "web");
        imported.map(|slice| json_of(slice)).collect()
    }

    /// Where each port of the derived Service leads, as sorted `PORT ADDRESS:TARGET`.
    fn routes(&self, index: usize) -> Vec<String> {
        let service = self.clusters[index].json(&derived_key());

        let mut routes = Vec::new();
        for slice in self.slices(index) {
            assert_eq!(meta::label(&slice, "kubernetes.io/service-name"), Some(meta::name(&service)));
            for target in slice.list("ports") {
                let mut ports = service.list("spec.ports").iter();
                let port = ports.find(|port| port.text("name") == target.text("name")).unwrap();
                for endpoint in slice.list("endpoints") {
                    let address = endpoint["addresses"][0].as_str().unwrap();
                    routes.push(format!("{} {address}:{}", port["port"], target["port"]));
                }
            }
        }

        routes.sort();
        routes
    }
}
