//! Nodes, with the pods that they run.

use crate::describe::page::{Page, items, plain};
use raftsman_api::pod::{Resources, limits, requests};
use raftsman_api::quantity::Quantity;
use serde_json::Value;

pub(super) fn describe(page: &mut Page, node: &Value, pods: &Value) {
    let (spec, status) = (&node["spec"], &node["status"]);
    let taints = items(&spec["taints"]).map(|taint| {
        let value = taint["value"].as_str().map(|value| format!("={value}")).unwrap_or_default();
        format!("{}{value}:{}", plain(&taint["key"]), plain(&taint["effect"]))
    });
    page.lines("Taints", &taints.collect::<Vec<_>>());
    page.field("Unschedulable", if spec["unschedulable"] == true { "true" } else { "false" });
    page.conditions(node);
    page.section("Addresses", |page| {
        for address in items(&status["addresses"]) {
            page.field(&plain(&address["type"]), plain(&address["address"]));
        }
    });
    for (title, field) in [("Capacity", "capacity"), ("Allocatable", "allocatable")] {
        page.section(title, |page| {
            for (name, amount) in status[field].as_object().into_iter().flatten() {
                page.field(name, plain(amount));
            }
        });
    }
    page.section("System Info", |page| {
        for (name, value) in status["nodeInfo"].as_object().into_iter().flatten() {
            page.given(name, value);
        }
    });
    page.given("PodCIDR", &spec["podCIDR"]);
    page.section(&format!("Pods ({} in total)", items(&pods["items"]).count()), |page| {
        let mut rows =
            vec![["Namespace", "Name", "Status", "CPU Requests", "Memory Requests"].map(str::to_owned).to_vec()];
        for pod in items(&pods["items"]) {
            let asked = requests(&pod["spec"]);
            let requests = |resource: &str| asked.get(resource).copied().unwrap_or_default().to_string();
            rows.push(vec![
                plain(&pod["metadata"]["namespace"]),
                plain(&pod["metadata"]["name"]),
                plain(&pod["status"]["phase"]),
                requests("cpu"),
                requests("memory"),
            ]);
        }
        page.table(&rows);
    });
    allocated(page, &status["allocatable"], pods);
}

/// What pods that have not ended ask for and may use, beside what there is for pods.
fn allocated(page: &mut Page, there: &Value, pods: &Value) {
    let ended = |pod: &Value| raftsman_api::pod::is_terminal(pod);
    let sum = |of: fn(&Value) -> Resources| {
        let mut all = Resources::new();
        for pod in items(&pods["items"]).filter(|pod| !ended(pod)) {
            for (name, amount) in of(&pod["spec"]) {
                *all.entry(name).or_default() += amount;
            }
        }
        all
    };
    let (requests, limits) = (sum(requests), sum(limits));
    let mut rows = vec![["Resource", "Requests", "Limits"].map(str::to_owned).to_vec()];
    for (name, whole) in there.as_object().into_iter().flatten().filter(|(name, _)| *name != "pods") {
        let whole = plain(whole).parse::<Quantity>().unwrap_or_default();
        let share = |all: &Resources| {
            let amount = all.get(name).copied().unwrap_or_default();
            let percent = i128::from(amount.milli_value()) * 100 / i128::from(whole.milli_value()).max(1);
            format!("{amount} ({percent}%)")
        };
        rows.push(vec![name.clone(), share(&requests), share(&limits)]);
    }
    page.section("Allocated", |page| page.table(&rows));
}
