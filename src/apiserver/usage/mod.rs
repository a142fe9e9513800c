//! `metrics.k8s.io`: what nodes and pods use now. Nothing of it is stored: when somebody wants to know, their nodes are
//! asked.

mod ask;
mod metrics;
mod node_pods;

pub(crate) use node_pods::node_pods;

use crate::http::Front;
use crate::read::Filter;
use crate::stream::{NodeClients, node_address};
use crate::write::{Api, Target, store_error};
use raftsman_api::status::Status;
use raftsman_state::{Key, Object, Resource};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The API group.
pub(crate) const GROUP: &str = "metrics.k8s.io";
/// Its only version.
pub(crate) const VERSION: &str = "v1beta1";

/// What nodes or pods use: one of them if `of` has a name, else a list of those that are selected and whose nodes answer. With
/// `past`, one also says what it used over the last hour.
///
/// # Errors
/// 404 for what is not there, or what nothing is known of; and what the store refuses.
pub(crate) async fn usage(front: &Front, of: &Target, filter: &Filter, past: bool) -> Result<Value, Status> {
    let view = front.api.store.read().await.map_err(|error| store_error(&error))?;
    let info = of.info();
    if !of.name.is_empty() && view.get(&of.key()).is_none() {
        return Err(Status::not_found(info.group, info.plural, &of.name));
    }
    let namespace = Some(of.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let selected = view.list(&of.resource(), namespace).filter(|object| filter.matches(object));
    let selected: Vec<Arc<Object>> = selected.cloned().collect();
    let hosts: BTreeSet<&str> = selected.iter().filter_map(|object| host(object)).collect();
    let port = front.api.config.node_port;
    // One without an address has not reported yet.
    let places = hosts.into_iter().filter_map(|host| Some((host, node_address(&view, host, port).ok()?)));
    // A node keeps its own under no name, for its uid is the masters' matter.
    let uid = selected.first().map(|one| if info.plural == "nodes" { "" } else { &*one.meta.uid });
    let past_of = uid.filter(|_| past && !of.name.is_empty());
    let said = ask::ask(&front.nodes, places.collect(), past_of).await;
    let mut known = selected.iter().filter_map(|object| metrics::of(object, said.get(host(object)?)?));
    let (version, kind) = (format!("{GROUP}/{VERSION}"), format!("{}Metrics", info.kind));
    if of.name.is_empty() {
        let items: Vec<Value> = known.collect();
        return Ok(json!({ "kind": format!("{kind}List"), "apiVersion": version, "metadata": {}, "items": items }));
    }
    let mut one = known.next().ok_or_else(|| Status::not_found(GROUP, &kind.to_lowercase(), &of.name))?;
    one["kind"] = kind.into();
    if past_of.is_some() {
        one["past"] = said.values().flat_map(|said| &said.past).filter_map(metrics::past).collect();
    }
    one["apiVersion"] = version.into();
    Ok(one)
}

/// What a node has counted, as Prometheus reads it.
///
/// # Errors
/// 404 without such a node, 503 if it does not answer.
pub(crate) async fn figures(front: &Front, node: &str) -> Result<String, Status> {
    let address = {
        let view = front.api.store.read().await.map_err(|error| store_error(&error))?;
        if view.get(&Key::new(&Resource::from("nodes"), "", node)).is_none() {
            return Err(Status::not_found("", "nodes", node));
        }
        node_address(&view, node, front.api.config.node_port)?
    };
    ask::figures(&front.nodes, address)
        .await
        .map_err(|why| Status::unavailable(format!("node {node} ({address}) does not say what it has counted: {why}")))
}

/// The node that measures an object; `None` for a pod that does not run.
fn host(object: &Object) -> Option<&str> {
    if object.key.resource.plural() == "nodes" {
        return Some(object.key.name());
    }
    let runs = object.meta.field("status.phase") == Some("Running");
    object.meta.field("spec.nodeName").filter(|_| runs)
}

/// What a pod's containers used while they were measured.
#[derive(Debug, Clone)]
pub struct Measured {
    /// The pod's uid.
    pub pod: String,
    /// When the measuring ended.
    pub time: jiff::Timestamp,
    /// How long it took.
    pub window: Duration,
    /// Name, billionths of a core and bytes of each.
    pub containers: Vec<(String, u64, u64)>,
}

/// What pods use. Those of nodes that do not answer are left out.
pub async fn usage_of(api: &Api, nodes: &NodeClients, pods: &[Arc<Object>]) -> Vec<Measured> {
    let view = api.store.view();
    let hosts: BTreeSet<&str> = pods.iter().filter_map(|pod| host(pod)).collect();
    let places =
        hosts.into_iter().filter_map(|host| Some((host, node_address(&view, host, api.config.node_port).ok()?)));
    let said = ask::ask(nodes, places.collect(), None).await;
    let one = |pod: &Arc<Object>| {
        let said = said.get(host(pod)?)?;
        let used = said.pods.iter().find(|used| used.pod.as_ref().is_some_and(|own| own.uid == *pod.meta.uid))?;
        let containers = used.containers.iter().filter_map(|one| {
            let usage = one.usage.as_ref()?;
            Some((one.name.clone(), usage.cpu_rate, usage.memory))
        });
        Some(Measured {
            pod: pod.meta.uid.to_string(),
            time: jiff::Timestamp::from_millisecond(i64::try_from(said.time_ms).ok()?).ok()?,
            window: Duration::from_millis(said.window_ms),
            containers: containers.collect(),
        })
    };
    pods.iter().filter_map(one).collect()
}
