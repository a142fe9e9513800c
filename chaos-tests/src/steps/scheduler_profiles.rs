//! Scheduler configuration: profiles, extenders and simulated nodes.

use crate::cluster::Cluster;
use crate::lab::HttpsServer;
use crate::measurements::Measurements;
use crate::steps::{BUSYBOX, pod};
use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Uri};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// An extender whose filter passes only the last node in name order.
fn extender(uri: &Uri, _: &HeaderMap, body: Value) -> (u16, Value) {
    let nodes = body["NodeNames"].as_array().cloned().unwrap_or_default();
    let name = |node: &Value| node.as_str().unwrap_or_default().to_owned();
    let Some(last) = nodes.iter().map(name).max().filter(|_| uri.path() == "/coffee/filter") else {
        return (404, Value::Null);
    };
    let others = nodes.iter().map(name).filter(|node| *node != last).map(|node| (node, json!("no coffee here")));
    (200, json!({ "NodeNames": [last], "FailedNodes": others.collect::<serde_json::Map<_, _>>() }))
}

/// The `scheduler` section of the masters' configuration.
fn configuration(server: &HttpsServer) -> Value {
    let packed = json!({ "scoringStrategy": { "type": "MostAllocated" } });
    json!({ "config": {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "profiles": [
            { "schedulerName": "default-scheduler" },
            {
                "schedulerName": "packed",
                "plugins": { "score": { "disabled": [{ "name": "*" }], "enabled": [{ "name": "NodeResourcesFit" }] } },
                "pluginConfig": [{ "name": "NodeResourcesFit", "args": packed }],
            },
        ],
        "extenders": [{
            "urlPrefix": format!("https://{}:{}/coffee", server.ip, server.port),
            "filterVerb": "filter",
            "nodeCacheCapable": true,
            "tlsConfig": { "caData": STANDARD.encode(&server.certificate) },
            "managedResources": [{ "name": "example.com/coffee", "ignoredByScheduler": true }],
            "ignorable": true,
        }],
    } })
}

/// A `MostAllocated` profile packs pods onto one node, an extender filters nodes for its managed resource, and pods of
/// other schedulers stay unscheduled.
pub fn profiles_and_extender(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let server = HttpsServer::start(c, &[], extender)?;

    let mut before = Vec::new();
    for master in c.masters() {
        let file = c.dir().join(master).join("config.yaml");
        let Ok(text) = std::fs::read_to_string(&file) else { continue };
        std::fs::write(&file, format!("{text}scheduler: {}\n", configuration(&server)))?;
        before.push((file, text));

        c.host("restart", master)?;
        c.wait("the master serves", TIMEOUT, || Ok(c.kubectl_at(master, &["get", "--raw", "/readyz"])?.ok().is_ok()))?;
    }

    let result = check_placement(c);
    // The masters have read the configuration. Restore it, so that the next start uses the default scheduler settings.
    before.iter().try_for_each(|(file, text)| std::fs::write(file, text))?;
    result
}

fn check_placement(c: &Cluster) -> Result<()> {
    let pod_for_scheduler = |name: &str, scheduler: &str| {
        pod(name, "sleep 1000").replace("\"spec\":{", &format!(r#""spec":{{"schedulerName":"{scheduler}","#))
    };
    let node = |name: &str| c.field(&format!("pod {name}"), ".spec.nodeName");
    // Scores are whole percents: a tenth of a node's CPU breaks every tie, whatever else runs there.
    let cpus: u32 = c.field(&format!("node {}", c.nodes()[0]), ".status.capacity.cpu")?.parse()?;
    let requests = format!(r#""resources":{{"requests":{{"cpu":"{}m","memory":"8Mi"}}}},"command""#, cpus * 100);
    let mut nodes = Vec::new();
    for name in ["packed-1", "packed-2", "packed-3"] {
        c.apply(&pod_for_scheduler(name, "packed").replace("\"command\"", &requests))?;
        c.wait("a packed pod has a node", TIMEOUT, || Ok(!node(name)?.is_empty()))?;
        nodes.push(node(name)?);
    }
    ensure!(nodes.iter().all(|node_name| *node_name == nodes[0]), "packed pods are on {nodes:?}");

    c.apply(&pod_for_scheduler("foreign", "other-scheduler"))?;
    let coffee = r#""resources":{"limits":{"example.com/coffee":"1"}},"command""#;
    c.apply(&pod("drinks", "sleep 1000").replace("\"command\"", coffee))?;
    c.wait("the pod with the extender's resource is scheduled", TIMEOUT, || Ok(!node("drinks")?.is_empty()))?;
    let all = c.k("get nodes -ojsonpath={.items[*].metadata.name}")?;
    ensure!(
        Some(node("drinks")?.as_str()) == all.split_whitespace().max(),
        "the pod is not on the node that the extender chose"
    );
    ensure!(node("foreign")?.is_empty(), "a pod of another scheduler was placed");
    c.k("delete pod packed-1 packed-2 packed-3 foreign drinks --timeout=60s").map(drop)
}

/// Runs hundreds of pods on simulated nodes. The pods of a Job complete.
pub fn simulated_nodes(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let output = c.raftsman("simulate 20")?.ok()?;
    ensure!(output.contains("20 created"), "{output}");

    let placement = "nodeSelector: {raftsman.io/simulated: \"true\"}, tolerations: [{key: raftsman.io/simulated}]";
    let container = format!("containers: [{{name: c, image: {BUSYBOX}}}]");
    c.apply(&format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: paper}}
spec:
  replicas: 200
  selector: {{matchLabels: {{app: paper}}}}
  template: {{metadata: {{labels: {{app: paper}}}}, spec: {{{placement}, {container}}}}}
---
apiVersion: batch/v1
kind: Job
metadata: {{name: paper}}
spec: {{completions: 5, parallelism: 5, template: {{spec: {{restartPolicy: Never, {placement}, {container}}}}}}}
"#
    ))?;

    c.k("rollout status deployment/paper --timeout=60s")?;
    c.k("wait --for=condition=Complete job/paper --timeout=60s")?;
    ensure!(c.k("get pods -l app=paper -ojsonpath={.items[*].status.podIP}")?.is_empty(), "simulated pods have IPs");

    c.k("delete deployment/paper job/paper --cascade=foreground --timeout=60s")?;
    let output = c.raftsman("simulate 0")?.ok()?;
    ensure!(output.contains("20 removed"), "{output}");
    ensure!(c.k("get nodes -l raftsman.io/simulated -oname")?.is_empty(), "simulated nodes are left");
    Ok(())
}
