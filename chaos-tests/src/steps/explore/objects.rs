//! The Kubernetes objects from which the applications are built.

use serde_json::{Value, json};

/// The port of `server.py`.
pub const PORT: u16 = 8080;
/// The containers mount the programs from this ConfigMap.
const PROGRAMS: &str = "programs";

pub fn programs() -> Value {
    let files = json!({"server.py": include_str!("server.py"), "redis.sh": include_str!("redis.sh")});

    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": PROGRAMS}, "data": files})
}

pub fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

pub fn service_spec(app: &str, port: u16) -> Value {
    json!({"selector": {"app": app}, "ports": [{"port": port}]})
}

pub fn load_balancer(app: &str, port: u16) -> Value {
    let mut spec = service_spec(app, port);
    spec["type"] = json!("LoadBalancer");

    service("entry", spec)
}

pub fn container(name: &str, image: &str, command: &[&str]) -> Value {
    json!({
        "name": name, "image": format!("raftsman.local/{image}:1"), "command": command,
        "volumeMounts": [{"name": PROGRAMS, "mountPath": "/app"}],
    })
}

/// `probe` holds only the handler, such as `httpGet`.
fn with_readiness(mut container: Value, mut probe: Value) -> Value {
    probe["periodSeconds"] = json!(1);
    probe["failureThreshold"] = json!(2);
    container["readinessProbe"] = probe;

    container
}

pub fn ready_on_port(container: Value, port: u16) -> Value {
    with_readiness(container, json!({"tcpSocket": {"port": port}}))
}

/// Runs `server.py` with whitespace-separated arguments.
pub fn server(arguments: &str) -> Value {
    let command: Vec<&str> = ["python3", "/app/server.py"].into_iter().chain(arguments.split_whitespace()).collect();

    with_readiness(container("server", "python", &command), json!({"httpGet": {"path": "/ready", "port": PORT}}))
}

/// A [`server`] that goes on serving until every node has removed its endpoint. Otherwise a rollout would lose requests
/// with each pod, which is a weakness that nobody planted.
pub fn web_server(arguments: &str) -> Value {
    let mut container = server(arguments);
    container["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 2}}});

    container
}

/// The rules of an affinity or anti-affinity among an application's own pods.
pub fn same_node_rules(app: &str) -> Value {
    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app}}});

    json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]})
}

/// Each replica runs on another node.
pub fn deployment(name: &str, replicas: u32, containers: &[Value]) -> Value {
    let pod = json!({
        "affinity": {"podAntiAffinity": same_node_rules(name)},
        "containers": containers,
        "volumes": [{"name": PROGRAMS, "configMap": {"name": PROGRAMS}}],
    });
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});

    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})
}

/// Like a [`deployment`], with a claim that each container mounts at `/data`.
pub fn stateful_set(name: &str, replicas: u32, containers: &[Value]) -> Value {
    let mut containers = containers.to_vec();
    for mounts in containers.iter_mut().filter_map(|container| container["volumeMounts"].as_array_mut()) {
        mounts.push(json!({"name": "data", "mountPath": "/data"}));
    }

    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let mut workload = deployment(name, replicas, &containers);
    workload["kind"] = json!("StatefulSet");
    workload["spec"]["serviceName"] = json!(name);
    workload["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);

    workload
}
