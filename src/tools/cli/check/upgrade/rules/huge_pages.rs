//! A pod gets only the huge pages that it requests, and a node's pools no longer count as allocatable memory.

use super::Rule;
use crate::check::upgrade::hosts::runs_earlier_release;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{PODS, WORKLOADS, Workload, has_ended, judge_containers};
use raftsman_api::pod::{requests, resource_list};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const PREFIX: &str = "hugepages-";

const REQUEST: &str = "Add `hugepages-SIZE` to the `resources.limits` of each container that uses huge pages.";
const ENABLE_CONTROLLER: &str =
    "Check that the node has the `hugetlb` cgroup controller, as a v1 controller on a hybrid host.";
const MAKE_ROOM: &str = "Move pods to other nodes, lower their memory requests, or shrink the pools.";
const UNRESERVE: &str = "Subtract the pools from `kubelet.systemReserved`, if you added them there.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let nodes: Vec<&Value> = snapshot.hosts.nodes.iter().filter(|node| pool_bytes(node) > 0).collect();
    if nodes.is_empty() {
        return Vec::new();
    }

    let mut entries = judge_containers(snapshot, judge_container);
    for node in nodes.into_iter().filter(|node| runs_earlier_release(node)) {
        entries.extend(judge_node(node, snapshot.list(PODS)).into_iter().map(|problem| problem.of(node)));
    }

    entries
}

fn judge_container(workload: Workload<'_>, container: &Value) -> Vec<Problem> {
    let has_limit = |owner: &Value| resource_list(owner, "limits").keys().any(|name| name.starts_with(PREFIX));
    if has_limit(container) || has_limit(workload.pod.at("spec")) {
        return Vec::new();
    }

    let is_mounted =
        |volume: &&Value| container.list("volumeMounts").iter().any(|it| it.at("name") == volume.at("name"));
    let paths = workload.pod.list("spec.volumes").iter().filter(is_mounted).map(|volume| volume.text("hostPath.path"));

    let text = |path| format!("mounts {path}, but gets no huge pages because it requests none");
    paths.filter(|path| path.contains("huge")).map(|path| Problem::finding(text(path), REQUEST)).collect()
}

fn judge_node(node: &Value, pods: &[Value]) -> Vec<Problem> {
    let pools = pool_bytes(node);
    let allocatable = bytes(node.at("status.allocatable.memory"));
    let reserved = bytes(node.at("status.capacity.memory")).saturating_sub(allocatable);
    let remaining = allocatable.saturating_sub(pools).max(0);

    let own_pods = pods.iter().filter(|pod| pod.text("spec.nodeName") == meta::name(node) && !has_ended(pod));
    let requested = own_pods.filter_map(|pod| requests(pod.at("spec")).remove("memory"));
    let requested = requested.fold(0, |total: i64, amount| total.saturating_add(amount.value()));

    let size = Quantity::from_bytes(pools);
    let mut problems = vec![
        Problem::unknown(format!("its pods can use its {size} of huge pages only on request"), REQUEST),
        Problem::unknown("it starts no new pod unless it can limit huge pages", ENABLE_CONTROLLER),
    ];

    if reserved >= pools {
        let text = format!("its reserved memory may include its {size} of huge pages, which would then count twice");
        problems.push(Problem::unknown(text, UNRESERVE));
    }
    if requested > remaining {
        let text = format!(
            "its pods request {} of memory, but {} remain beside its huge pages, so their replacements do not fit",
            Quantity::from_bytes(requested),
            Quantity::from_bytes(remaining)
        );
        problems.push(Problem::finding(text, MAKE_ROOM));
    }

    problems
}

fn pool_bytes(node: &Value) -> i64 {
    let pools = node.map("status.capacity").into_iter().flatten().filter(|(name, _)| name.starts_with(PREFIX));

    pools.fold(0, |total, (_, amount)| total.saturating_add(bytes(amount)))
}

fn bytes(amount: &Value) -> i64 {
    amount.as_str().and_then(|text| text.parse::<Quantity>().ok()).map_or(0, Quantity::value)
}
