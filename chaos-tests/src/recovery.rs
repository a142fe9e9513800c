//! Full recovery: checks everything that must work again after all faults are healed, and measures how long each takes.

use crate::lab::{ApiResult, Lab};
use crate::record::{RecoveryResult, Stream};
use crate::workloads::{Context, NAMESPACE, client_pod_requests, external, fetch_page, vip};
use anyhow::{Result, bail, ensure};
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// Longer than the guaranteed recovery time, to distinguish a late recovery from none.
const PROBE_TIMEOUT: Duration = Duration::from_secs(75);

/// The port of the node agent's own server.
const NODE_PORT: u16 = 6445;

/// One capability that must recover.
enum RecoveryCheck {
    Ready(usize),
    Write(usize),
    Vip,
    Nodes,
    Available(&'static str, &'static str, &'static str, u64),
    Web(&'static str),
    /// Requests from a pod on a node.
    FromPod(&'static str, Stream),
    /// Requests from a client outside the cluster.
    Outside(Stream),
    Job,
    Cli,
}

impl RecoveryCheck {
    fn describe(&self, c: &Context) -> String {
        match self {
            Self::Ready(at) => format!("{} is ready", c.api.name(*at)),
            Self::Write(at) => format!("a write through {}", c.api.name(*at)),
            Self::Vip => "a write through the virtual IP".to_owned(),
            Self::Nodes => "all nodes are ready".to_owned(),
            Self::Available(kind, name, ..) => format!("{kind} {name} is fully available"),
            Self::Web(node) => format!("the web Service responds through {node}"),
            Self::FromPod(node, stream) => format!("{} from a pod on {node}", stream.name()),
            Self::Outside(stream) => stream.name().to_owned(),
            Self::Job => "a Job completes".to_owned(),
            Self::Cli => "raftsman get pods".to_owned(),
        }
    }

    async fn probe(&self, c: &Context, healed: Duration) -> Result<()> {
        match self {
            Self::Ready(at) => c.api.get(*at, "/readyz").await.map(drop),
            Self::Write(at) => {
                let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps/service");
                let body = json!({"data": {"n": c.now().as_millis().to_string()}});
                match c.api.request(*at, Method::PATCH, &path, Some(&body)).await {
                    ApiResult::Response(200, _) => Ok(()),
                    other => bail!("{}", other.describe()),
                }
            }
            Self::Vip => vip::probe(c).await,
            Self::Nodes => {
                let list = c.get_from_any_master("/api/v1/nodes").await?;
                let nodes: Vec<&Value> = list["items"].as_array().into_iter().flatten().collect();
                ensure!(nodes.len() >= c.cluster.nodes().len(), "there are {} nodes", nodes.len());

                for node in nodes {
                    ensure!(is_ready(node), "node {} is not ready", node["metadata"]["name"]);
                    ensure!(
                        node["spec"]["taints"].as_array().is_none_or(Vec::is_empty),
                        "{} is tainted",
                        node["metadata"]["name"]
                    );
                }

                Ok(())
            }
            Self::Available(kind, name, field, count) => {
                let object =
                    c.get_from_any_master(&format!("/apis/apps/v1/namespaces/{NAMESPACE}/{kind}s/{name}")).await?;
                let actual = object["status"][field].as_u64().unwrap_or(0);
                ensure!(actual == *count, "{field} is {actual}, not {count}");
                Ok(())
            }
            Self::Web(node) => fetch_page(&c.node_port_address(node)?).await,
            Self::FromPod(node, stream) => check_pod_requests(c, node, *stream, healed),
            Self::Outside(stream) => external::probe(c, *stream).await,
            Self::Job => {
                let jobs_path = format!("/apis/batch/v1/namespaces/{NAMESPACE}/jobs");

                match c.get_from_any_master(&format!("{jobs_path}/service")).await {
                    Ok(job) => {
                        let done = job["status"]["succeeded"].as_u64().unwrap_or(0);
                        ensure!(done == 1, "{done} of 1 run succeeded");
                        Ok(())
                    }
                    Err(missing) => {
                        for at in 0..c.api.names().len() {
                            if let ApiResult::Response(201, _) =
                                c.api.request(at, Method::POST, &jobs_path, Some(&job())).await
                            {
                                break;
                            }
                        }
                        Err(missing)
                    }
                }
            }
            Self::Cli => c.cli(&format!("get pods -n {NAMESPACE}")).await.map(drop),
        }
    }
}

fn job() -> Value {
    let container = json!({"name": "c", "image": crate::steps::BUSYBOX, "command": ["true"]});
    json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "service", "namespace": NAMESPACE},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}},
    })
}

/// Succeeds if the probe pod on `node` has logged a successful request since `healed`.
fn check_pod_requests(c: &Context, node: &str, stream: Stream, healed: Duration) -> Result<()> {
    let requests = client_pod_requests(&c.log_dir, node, c.uptime());
    let later = requests.iter().filter(|request| request.stream == stream && request.at >= healed);
    let mut last = "no request has been sent yet".to_owned();
    for request in later {
        match &request.error {
            None => return Ok(()),
            Some(error) => last.clone_from(&error.message),
        }
    }
    bail!("{last}")
}

/// Whether a host's raftsman process works: a master reports ready; a node's agent accepts connections and its Node is
/// Ready.
pub(crate) async fn is_operational(lab: &Lab, c: &Context, host: &str) -> bool {
    const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
    let master = c.api.names().iter().position(|name| name == host);
    let probe = async {
        if let Some(at) = master {
            return c.api.get(at, "/readyz").await.is_ok();
        }

        let Ok(address) = lab.cluster.address(host) else {
            // Not one of the permanent hosts.
            return true;
        };
        let serves = tokio::net::TcpStream::connect(format!("{address}:{NODE_PORT}")).await.is_ok();
        serves && c.get_from_any_master(&format!("/api/v1/nodes/{host}")).await.is_ok_and(|node| is_ready(&node))
    };

    tokio::time::timeout(PROBE_TIMEOUT, probe).await.unwrap_or(false)
}

fn is_ready(node: &Value) -> bool {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Everything that a user of the cluster relies on.
fn checks(c: &Context) -> Vec<RecoveryCheck> {
    let masters = 0..c.api.names().len();
    let mut checks: Vec<RecoveryCheck> =
        masters.clone().map(RecoveryCheck::Ready).chain(masters.map(RecoveryCheck::Write)).collect();
    checks.extend([RecoveryCheck::Vip, RecoveryCheck::Nodes]);
    checks.push(RecoveryCheck::Available("deployment", "web", "availableReplicas", 3));
    checks.push(RecoveryCheck::Available("statefulset", "member", "readyReplicas", 3));
    checks.push(RecoveryCheck::Available("statefulset", "owner", "readyReplicas", 2));
    checks.extend([RecoveryCheck::Job, RecoveryCheck::Cli]);
    checks.extend(external::ENTRY_POINTS.map(RecoveryCheck::Outside));

    for node in c.cluster.nodes() {
        checks.extend([
            RecoveryCheck::Web(node),
            RecoveryCheck::FromPod(node, Stream::ClusterIp),
            RecoveryCheck::FromPod(node, Stream::Dns),
        ]);
    }

    checks
}

/// Retries each check until it passes, and records the time since `healed`, when the last fault ended.
pub async fn wait_for_full_recovery(c: &Context, healed: Duration) {
    let wait = |check: RecoveryCheck| async move {
        loop {
            let last_error = match check.probe(c, healed).await {
                Ok(()) => {
                    let after = Some(c.now().saturating_sub(healed));
                    return RecoveryResult { name: check.describe(c), after, last_error: String::new() };
                }
                Err(error) => format!("{error:#}"),
            };

            if c.now() > healed + PROBE_TIMEOUT {
                return RecoveryResult { name: check.describe(c), after: None, last_error };
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };

    let results = futures::future::join_all(checks(c).into_iter().map(wait)).await;
    c.record.lock().recovery_checks.extend(results);
}
