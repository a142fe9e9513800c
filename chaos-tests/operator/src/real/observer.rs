//! Reports what a user can see of the cluster. It judges nothing.

use super::apps::AppWatcher;
use super::machines::Machines;
use super::{ticks, workloads};
use crate::app::index_of;
use crate::hosts::{AppObservation, AppPod, Host, Observation, Served};
use crate::sequence::name;
use anyhow::{Context, Result, bail};
use http::Method;
use raftsman_chaos_tests::cluster::Cluster;
use raftsman_chaos_tests::lab::ApiResult;
use raftsman_chaos_tests::request_at;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Followed by the write's number, this is the name of its ConfigMap.
const WRITE_PREFIX: &str = "write-";

pub struct Observer {
    ticks_dir: PathBuf,
    apps: Option<AppWatcher>,
    last_write: u64,
    observed_at: u64,
}

/// A ConfigMap that is created through one master.
#[derive(Clone, Copy)]
struct Write {
    master: Host,
    number: u64,
}

impl Observer {
    pub fn new(machines: &Machines) -> Result<Self> {
        let ticks_dir = machines.work.join("ticks");
        fs::create_dir(&ticks_dir).with_context(|| format!("create {}", ticks_dir.display()))?;

        Ok(Self { ticks_dir, apps: None, last_write: 0, observed_at: 0 })
    }

    /// Where the fixed workloads must write their ticks.
    pub fn ticks_dir(&self) -> &Path {
        &self.ticks_dir
    }

    pub fn watch_apps(&mut self, machines: &Machines, nodes: &'static [Host]) {
        self.apps = Some(AppWatcher::start(Arc::clone(&machines.lab), nodes));
    }

    pub fn observe(&mut self, machines: &Machines) -> Result<Observation> {
        let cluster = machines.cluster();
        let acknowledged = self.write_to_all(machines)?;
        let first_master = acknowledged.first().map(|write| write.master);

        let mut served = Vec::new();
        for write in acknowledged {
            if let Some(config_maps) = list(cluster, write.master, CONFIG_MAPS)? {
                let writes = write_numbers(&config_maps)?;
                served.push(Served { master: write.master, acknowledged: write.number, writes });
            }
        }

        let mut ready_nodes = Vec::new();
        if let Some(master) = first_master
            && let Some(nodes) = list(cluster, master, "/api/v1/nodes")?
        {
            for node in nodes.iter().filter(|node| is_ready(node)) {
                ready_nodes.push(ticks::parse_host(metadata(node, "name")?));
            }
        }

        let runs = workloads::runs(&self.ticks_dir, self.observed_at)?;
        self.observed_at = ticks::now()?;

        Ok(Observation { served, ready_nodes, runs, apps: self.observe_apps(cluster, first_master)? })
    }

    /// Writes through all running masters at once, and returns the writes that were acknowledged.
    fn write_to_all(&mut self, machines: &Machines) -> Result<Vec<Write>> {
        let cluster = machines.cluster();

        let mut writes = Vec::new();
        for master in machines.masters().into_iter().filter(|master| machines.is_running(&name(master))) {
            self.last_write += 1;
            writes.push(Write { master, number: self.last_write });
        }

        thread::scope(|scope| {
            let threads: Vec<_> = writes.iter().map(|write| scope.spawn(move || write.send(cluster))).collect();

            let mut acknowledged = Vec::new();
            for (write, thread) in writes.iter().zip(threads) {
                if thread.join().unwrap_or_else(|_| bail!("a write panicked"))? {
                    acknowledged.push(*write);
                }
            }
            Ok(acknowledged)
        })
    }

    fn observe_apps(&mut self, cluster: &Cluster, master: Option<Host>) -> Result<AppObservation> {
        let Some(apps) = &mut self.apps else { return Ok(AppObservation::default()) };
        let mut seen = apps.observe()?;

        if let Some(master) = master
            && let Some(pods) = list(cluster, master, "/api/v1/pods")?
        {
            seen.pods = Some(app_pods(&pods)?);
        }
        Ok(seen)
    }
}

impl Write {
    /// Returns whether the master acknowledged it.
    fn send(self, cluster: &Cluster) -> Result<bool> {
        let name = format!("{WRITE_PREFIX}{}", self.number);
        let config_map = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } });

        Ok(request(cluster, self.master, Method::POST, CONFIG_MAPS, Some(&config_map))?.is_some())
    }
}

/// The lines of `raftsman status`, and the Events of pods that wait for a volume.
pub fn status(machines: &Machines, spare: &str) -> Result<Vec<String>> {
    let status = machines.client("status")?;
    let events = machines.kubectl("get events --field-selector=reason=FailedMount")?;
    let text = [status.stdout, status.stderr, events.stdout].concat();

    // The spare is always down and without its disk, which explains nothing about the cluster. The two commands exist
    // only for local clusters.
    let spare_dir = machines.data_dir(spare).display().to_string();
    let ignored = [spare_dir.as_str(), "`raftsman up", "`raftsman host"];

    Ok(text.lines().filter(|line| !ignored.iter().any(|part| line.contains(part))).map(str::to_owned).collect())
}

/// Returns `None` if the master fails or refuses.
fn request(cluster: &Cluster, master: Host, method: Method, path: &str, body: Option<&Value>) -> Result<Option<Value>> {
    match request_at(cluster, &name(&master), method, path, body, REQUEST_TIMEOUT)? {
        ApiResult::Response(200 | 201, response) => Ok(Some(response)),
        _ => Ok(None),
    }
}

fn list(cluster: &Cluster, master: Host, path: &str) -> Result<Option<Vec<Value>>> {
    request(cluster, master, Method::GET, path, None)?.map(items).transpose()
}

pub fn items(mut list: Value) -> Result<Vec<Value>> {
    match list.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => Ok(items),
        _ => bail!("expected a list, got {list}"),
    }
}

fn metadata<'a>(object: &'a Value, field: &str) -> Result<&'a str> {
    object["metadata"][field].as_str().with_context(|| format!("no metadata.{field} in {object}"))
}

fn write_numbers(config_maps: &[Value]) -> Result<Vec<u64>> {
    let mut numbers: Vec<u64> = Vec::new();

    for config_map in config_maps {
        if let Some(number) = metadata(config_map, "name")?.strip_prefix(WRITE_PREFIX) {
            numbers.push(number.parse().with_context(|| format!("invalid number of a write: {number:?}"))?);
        }
    }

    numbers.sort_unstable();
    Ok(numbers)
}

fn is_ready(node: &Value) -> bool {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();

    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn app_pods(pods: &[Value]) -> Result<Vec<AppPod>> {
    let mut app_pods = Vec::new();

    for pod in pods {
        if let Some(app) = index_of(metadata(pod, "namespace")?) {
            let is_deleting = !pod["metadata"]["deletionTimestamp"].is_null();
            app_pods.push(AppPod { app, uid: metadata(pod, "uid")?.to_owned(), is_deleting });
        }
    }
    Ok(app_pods)
}
