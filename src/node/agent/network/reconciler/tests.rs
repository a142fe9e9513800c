//! Holds what the reconciler derives from changes against a reconciler that starts from the same cache.

use super::*;
use crate::testing::FakeNetwork;
use raftsman_api::load_balancer::UNRESPONSIVE_NODES;
use raftsman_api::nat::PRIVATE_NETWORK_LABEL;
use raftsman_network::MASTER_ADDRESSES;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

fn context() -> ReconcilerContext {
    let config: HostConfig = serde_json::from_value(json!({
        "cluster": "test", "clusterId": "c-1", "name": "n1", "roles": ["node"], "address": "127.0.0.1",
        "dataDir": "/data", "pki": { "dir": "/pki" }, "masters": [],
    }))
    .unwrap();
    let cache = Arc::new(RwLock::new(ObjectCache::default()));
    let network: Arc<dyn Network> = Arc::new(FakeNetwork::default());
    let events = EventRecorder::new(config.name.clone(), Arc::default());
    let policies = PolicyEnforcer::new(config.network.pod_cidr, network.clone(), cache.clone(), events.clone());

    ReconcilerContext {
        cluster_addresses: Arc::new(ClusterAddresses::new(&config.network, cache.clone())),
        config: Arc::new(config),
        cache,
        known_masters: Arc::default(),
        host_ports: HostPortTable::new(HostPorts::new()),
        network,
        policies: Arc::new(policies),
        status: Arc::default(),
        service_syncs: Arc::default(),
        events,
    }
}

fn choose(rng: &mut StdRng, options: &[&'static str]) -> &'static str {
    options[rng.random_range(0..options.len())]
}

/// No Service has a node port, for which the reconciler would listen on the host.
fn change_at_random(cache: &mut ObjectCache, rng: &mut StdRng) -> Vec<Change> {
    let nodes = ["n1", "n2", "n3"];
    let node = choose(rng, &nodes);
    let zone = choose(rng, &["east", "east", "west"]);
    let address = choose(rng, &["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
    let namespace = choose(rng, &["x", "raftsman-gateway"]);
    let service = choose(rng, &["web", "gateway"]);

    let (resource, namespace, name, object) = match rng.random_range(0..8) {
        0 => {
            let policy = choose(rng, &["Local", "Cluster"]);
            let spec = json!({ "clusterIP": "10.96.0.5", "ports": [{ "port": 80 }], "externalTrafficPolicy": policy });
            let status = json!({ "loadBalancer": { "ingress": [{ "ip": address }] } });
            ("services", namespace, service, json!({ "metadata": {}, "spec": spec, "status": status }))
        }
        1 | 2 => {
            let hints = json!({ "forZones": [{ "name": zone }] });
            let endpoints = json!([
                { "addresses": [choose(rng, &["10.244.1.2", "10.244.1.3"])], "nodeName": node, "hints": hints },
                { "addresses": [choose(rng, &["10.244.2.2", "10.244.2.3"])], "nodeName": choose(rng, &nodes),
                  "hints": { "forZones": [{ "name": "east" }] } },
            ]);
            let slice = json!({
                "metadata": { "labels": { "kubernetes.io/service-name": service } },
                "addressType": "IPv4", "ports": [{ "port": 8080 }], "endpoints": endpoints,
            });
            ("discovery.k8s.io/endpointslices", namespace, choose(rng, &["first", "second"]), slice)
        }
        3 => (UNRESPONSIVE_NODES, "", node, json!({})),
        4 => (MASTER_ADDRESSES, "", "1", json!([address])),
        _ => {
            let network = choose(rng, &["", "office"]);
            let labels = json!({ PRIVATE_NETWORK_LABEL: network, "topology.kubernetes.io/zone": zone });
            let status = json!({ "addresses": [{ "type": "InternalIP", "address": address }] });
            ("nodes", "", node, json!({ "metadata": { "labels": labels }, "status": status }))
        }
    };

    let name = (namespace.to_owned(), name.to_owned());
    if rng.random_bool(if resource == UNRESPONSIVE_NODES { 0.7 } else { 0.25 }) {
        return cache.delete(resource, &name);
    }

    cache.put(resource, &name, object.to_string().as_bytes()).unwrap()
}

/// Runs the steps of a pass that derive Service entries, and applies the update to `sent`.
fn sync(reconciler: &mut NetworkReconciler, sent: &mut BTreeMap<Name, Arc<ServiceEntry>>) {
    reconciler.rebuild_nodes_if_due();
    reconciler.update_reserved();

    for (name, entry) in reconciler.changed_services() {
        match entry {
            Some(entry) => sent.insert(name, entry),
            None => sent.remove(&name),
        };
    }
}

#[tokio::test]
async fn following_changes_gives_the_service_entries_of_a_rebuild() {
    for seed in 0..20 {
        let mut rng = StdRng::seed_from_u64(seed);
        let context = context();
        let mut followed = NetworkReconciler::new(context.clone());
        let mut sent = BTreeMap::new();

        for step in 0..200 {
            let mut batch = Vec::new();
            for _ in 0..rng.random_range(1..3) {
                batch.extend(change_at_random(&mut context.cache.write(), &mut rng));
            }
            followed.mark_dirty(batch);
            sync(&mut followed, &mut sent);

            let mut rebuilt = NetworkReconciler::new(context.clone());
            let mut expected = BTreeMap::new();
            sync(&mut rebuilt, &mut expected);

            assert_eq!(followed.reserved, rebuilt.reserved, "seed {seed}, step {step}");
            assert_eq!(followed.entries, expected, "seed {seed}, step {step}");
            assert_eq!(sent, expected, "seed {seed}, step {step}");
        }
    }
}
