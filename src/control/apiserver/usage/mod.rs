//! The resource metrics API (`metrics.k8s.io`): current CPU and memory usage of nodes and pods. Nothing is stored; each
//! request queries the nodes.

mod metrics;
mod node_pods;
mod scrape;

pub(crate) use node_pods::node_pods;

use crate::http::Handler;
use crate::read::Filter;
use crate::stream::{NodeClients, node_address};
use crate::write::{Api, Target, store_error};
use raftsman_apimachinery::status::Status;
use raftsman_state::Object;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const GROUP: &str = "metrics.k8s.io";
pub(crate) const VERSION: &str = "v1beta1";

/// Returns the metrics of the named node or pod, or a list for the selected ones whose nodes respond. With `past`, a
/// single object also includes its last hour.
///
/// # Errors
///
/// 404 if the object or its metrics do not exist, and store errors.
pub(crate) async fn usage(handler: &Handler, target: &Target, filter: &Filter, past: bool) -> Result<Value, Status> {
    let view = handler.api.store().read().await.map_err(|error| store_error(&error))?;
    let info = target.info();
    if !target.name.is_empty() && view.get(&target.key()).is_none() {
        return Err(Status::not_found(info.group, info.plural, &target.name));
    }

    let namespace = Some(target.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let selected = view.list(&target.resource(), namespace).filter(|object| filter.matches(object));
    let selected: Vec<Arc<Object>> = selected.cloned().collect();

    let node_names: BTreeSet<&str> = selected.iter().filter_map(|object| node_name(object)).collect();
    let port = handler.api.config().node_port;
    // A node without an address has not reported its status yet.
    let addresses = node_names.into_iter().filter_map(|host| Some((host, node_address(&view, host, port).ok()?)));
    // A node keeps its own history under the empty key, since only the masters track its UID.
    let uid = selected.first().map(|item| if info.plural == "nodes" { "" } else { &*item.meta.uid });
    let past_of = uid.filter(|_| past && !target.name.is_empty());
    let stats = scrape::scrape_stats(&handler.nodes, addresses.collect(), past_of).await;

    let mut measured =
        selected.iter().filter_map(|object| metrics::object_metrics(object, stats.get(node_name(object)?)?));
    let version = format!("{GROUP}/{VERSION}");
    let kind = format!("{}Metrics", info.kind);
    if target.name.is_empty() {
        let items: Vec<Value> = measured.collect();
        return Ok(json!({ "kind": format!("{kind}List"), "apiVersion": version, "metadata": {}, "items": items }));
    }

    let mut item = measured.next().ok_or_else(|| Status::not_found(GROUP, &kind.to_lowercase(), &target.name))?;
    item["kind"] = kind.into();
    if past_of.is_some() {
        item["past"] = stats.values().flat_map(|stats| &stats.past).filter_map(metrics::history_sample).collect();
    }
    item["apiVersion"] = version.into();
    Ok(item)
}

/// The node that measures an object; `None` for a pod that does not run.
fn node_name(object: &Object) -> Option<&str> {
    if object.key.resource.plural() == "nodes" {
        return Some(object.key.name());
    }
    let is_running = object.meta.field("status.phase") == Some("Running");
    object.meta.field("spec.nodeName").filter(|_| is_running)
}

/// The resource usage of a pod's containers over one window.
#[derive(Debug, Clone)]
pub struct PodMeasurement {
    /// The pod's uid.
    pub pod: String,
    /// The end of the window.
    pub time: jiff::Timestamp,
    /// The length of the window.
    pub window: Duration,
    pub containers: Vec<ContainerMeasurement>,
}

#[derive(Debug, Clone)]
pub struct ContainerMeasurement {
    pub name: String,
    /// In nanocores.
    pub cpu: u64,
    /// In bytes.
    pub memory: u64,
}

/// Returns the usage of pods, omitting those whose nodes do not respond.
pub async fn pod_usage(api: &Api, nodes: &NodeClients, pods: &[Arc<Object>]) -> Vec<PodMeasurement> {
    let view = api.store().view();
    let node_names: BTreeSet<&str> = pods.iter().filter_map(|pod| node_name(pod)).collect();
    let addresses =
        node_names.into_iter().filter_map(|host| Some((host, node_address(&view, host, api.config().node_port).ok()?)));
    let stats = scrape::scrape_stats(nodes, addresses.collect(), None).await;

    let measure = |pod: &Arc<Object>| {
        let stats = stats.get(node_name(pod)?)?;
        let used =
            stats.pods.iter().find(|used| used.pod.as_ref().is_some_and(|reference| reference.uid == *pod.meta.uid))?;
        let containers = used.containers.iter().filter_map(|measure| {
            let usage = measure.usage.as_ref()?;
            Some(ContainerMeasurement { name: measure.name.clone(), cpu: usage.cpu_rate, memory: usage.memory })
        });
        Some(PodMeasurement {
            pod: pod.meta.uid.to_string(),
            time: jiff::Timestamp::from_millisecond(i64::try_from(stats.time_ms).ok()?).ok()?,
            window: Duration::from_millis(stats.window_ms),
            containers: containers.collect(),
        })
    };

    pods.iter().filter_map(measure).collect()
}
