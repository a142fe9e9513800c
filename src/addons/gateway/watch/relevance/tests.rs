use crate::plan::cache::Settings;
use crate::plan::matching::RequestInfo;
use crate::plan::ownership::record::{CONFIG_MAP, HostRecord, KEY};
use crate::plan::testing::settings;
use crate::serve::{AccessLogFormat, AccessLogger, SharedState};
use crate::watch::ClusterState;
use crate::watch::cluster::PendingWrites;
use crate::watch::objects::WATCHED_KINDS;
use crate::watch::reflector::Change;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Method};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

const NAMESPACES: [&str; 3] = ["a", "b", "proxy"];
const HOSTS: [&str; 3] = ["one.test", "two.test", "three.test"];

/// A gateway that plans only when a change asks for it.
struct Gateway {
    cluster: ClusterState,
    shared: Arc<SharedState>,
    writes: PendingWrites,
    /// The last planned record that differed from the stored one.
    record: HostRecord,
    version: usize,
}

impl Gateway {
    fn new() -> Self {
        let shared = Arc::new(SharedState::new(AccessLogger::start(AccessLogFormat::Off, 1).unwrap(), false, 1));
        let cluster = ClusterState::new(Settings { namespace: "proxy".to_owned(), ..settings() }, Arc::clone(&shared));
        let writes = cluster.plan();

        let mut gateway = Self { cluster, shared, writes, record: HostRecord::default(), version: 0 };
        let metadata =
            json!({ "name": "ours", "annotations": { "ingressclass.kubernetes.io/is-default-class": "true" } });
        gateway.put(
            json!({ "kind": "IngressClass", "metadata": metadata, "spec": { "controller": "raftsman.io/ingress" } }),
        );
        gateway.put(proxy_service(1));

        gateway
    }

    /// Returns whether the change requested a plan.
    fn apply(&mut self, mut object: Value, change: fn(Value) -> Change) -> bool {
        self.version += 1;
        object["metadata"]["resourceVersion"] = self.version.to_string().into();

        let kinds =
            WATCHED_KINDS.into_iter().filter(|kind| object["kind"] == kind.kind && (kind.source.filter)(&object));
        kinds.for_each(|kind| self.cluster.apply(&kind, change(object.clone())));

        let is_requested = self.cluster.is_plan_requested();
        if is_requested {
            self.plan();
        }

        is_requested
    }

    fn put(&mut self, object: Value) -> bool {
        self.apply(object, Change::Put)
    }

    fn plan(&mut self) {
        self.writes = self.cluster.plan();
        if let Some(update) = &self.writes.hosts {
            self.record = update.record.clone();
        }
    }

    fn stored_record(&self) -> Value {
        let data = json!({ KEY: serde_json::to_string(&self.record).unwrap() });
        json!({ "kind": "ConfigMap", "metadata": { "namespace": "proxy", "name": CONFIG_MAP }, "data": data })
    }

    /// What clients and authors get from the active plan.
    fn outcome(&self) -> BTreeSet<String> {
        let routing = self.shared.routing();
        let table = &routing.table;

        let headers = HeaderMap::new();
        let route = |host| {
            let request = RequestInfo { host, path: "/", query: None, method: &Method::GET, headers: &headers };
            format!("{host}: {:?}", table.find(80, &request))
        };
        let warnings = self.writes.warnings.iter().map(|warning| format!("{warning:?}"));
        let rest =
            [format!("{:?}", table.backends), format!("{:?}", table.tenants), format!("{:?}", self.record.addresses)];

        HOSTS.into_iter().map(route).chain(warnings).chain(rest).collect()
    }
}

fn proxy_service(host: usize) -> Value {
    json!({
        "kind": "Service", "metadata": { "namespace": "proxy", "name": "proxy" }, "spec": { "type": "LoadBalancer" },
        "status": load_balancer_status(host),
    })
}

fn load_balancer_status(host: usize) -> Value {
    json!({ "loadBalancer": { "ingress": [{ "ip": format!("192.0.2.{host}") }] } })
}

fn service(namespace: &str, name: usize, port: usize) -> Value {
    let policy = ["Cluster", "Local"][port % 2];
    json!({
        "kind": "Service", "metadata": { "namespace": namespace, "name": format!("s{name}") },
        "spec": { "ports": [{ "port": 80 + port }], "externalTrafficPolicy": policy },
    })
}

fn ingress(namespace: &str, name: usize, variant: usize) -> Value {
    let backend = json!({ "service": { "name": format!("s{name}"), "port": { "number": 80 } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
    let annotations = match variant {
        0 => json!({}),
        1 => {
            json!({ "nginx.ingress.kubernetes.io/auth-type": "basic", "nginx.ingress.kubernetes.io/auth-secret": "s0" })
        }
        _ => json!({ "nginx.ingress.kubernetes.io/whitelist-source-range": "10.0.0.0/8" }),
    };

    json!({
        "kind": "Ingress", "metadata": { "namespace": namespace, "name": format!("i{name}"), "annotations": annotations },
        "spec": { "rules": [{ "host": HOSTS[name], "http": { "paths": paths } }], "tls": [{ "secretName": "s1" }] },
    })
}

fn secret(namespace: &str, name: usize, user: usize) -> Value {
    let auth = STANDARD.encode(format!("u{user}:{{SHA}}W6ph5Mm5Pz8GgiULbPgzG37mj9g="));
    json!({ "kind": "Secret", "metadata": { "namespace": namespace, "name": format!("s{name}") }, "data": { "auth": auth } })
}

fn namespace(name: &str, variant: usize) -> Value {
    let mut object = json!({ "kind": "Namespace", "metadata": { "name": name } });
    match variant {
        0 => object["metadata"]["labels"] = json!({ raftsman_api::tenant::LABEL: "true" }),
        1 => object["metadata"]["labels"] = json!({ raftsman_api::placement::TEMPLATE_LABEL: "" }),
        2 => object["metadata"]["annotations"] = json!({ "raftsman.io/hosts": HOSTS[0] }),
        _ => {}
    }

    object
}

#[test]
fn unused_objects_and_own_writes_request_no_plan() {
    let mut gateway = Gateway::new();
    let mut object = ingress("a", 0, 0);
    assert!(gateway.put(object.clone()));

    object["metadata"]["labels"] = json!({ "team": "x" });
    assert!(gateway.put(object.clone()), "its status is still to be written");
    object["status"] = load_balancer_status(1);

    for unused in
        [object, gateway.stored_record(), service("a", 1, 0), service("b", 0, 0), secret("a", 0, 0), namespace("b", 3)]
    {
        assert!(!gateway.put(unused.clone()), "{unused}");
    }
    for used in [service("a", 0, 0), service("proxy", 2, 0), secret("a", 1, 0), namespace("a", 3), namespace("b", 0)] {
        assert!(gateway.put(used.clone()), "{used}");
    }
}

proptest! {
    #[test]
    fn a_plan_that_is_not_requested_would_change_nothing(
        steps in prop::collection::vec((0..8_usize, 0..3_usize, 0..3_usize, 0..4_usize, 0..5_usize), 1..50),
    ) {
        let mut gateway = Gateway::new();

        for (kind, place, name, variant, operation) in steps {
            let place = NAMESPACES[place];
            let object = match kind {
                0 => service(place, name, variant),
                1 => secret(place, name, variant),
                2 => namespace(place, variant),
                3 => gateway.stored_record(),
                4 => proxy_service(variant % 2),
                _ => {
                    let mut object = ingress(place, name, variant);
                    object["status"] = load_balancer_status(operation % 2);
                    object
                }
            };
            if gateway.apply(object.clone(), if operation == 0 { Change::Delete } else { Change::Put }) {
                continue;
            }

            let outcome = gateway.outcome();
            let statuses = gateway.writes.statuses.clone();
            gateway.plan();

            prop_assert_eq!(outcome, gateway.outcome(), "{}", object);
            prop_assert!(gateway.writes.statuses.iter().all(|status| statuses.contains(status)), "{}", object);
        }
    }
}
