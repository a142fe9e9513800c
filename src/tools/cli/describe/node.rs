//! Describer for Nodes, including their pods.

use crate::describe::page::{Page, items, value_text};
use raftsman_api::pod::{Resources, limits, requests};
use raftsman_apimachinery::quantity::Quantity;
use serde_json::Value;

pub(super) fn describe(page: &mut Page, node: &Value, pods: &Value) {
    let spec = &node["spec"];
    let status = &node["status"];

    let taints = items(&spec["taints"]).map(|taint| {
        let value = taint["value"].as_str().map(|value| format!("={value}")).unwrap_or_default();
        format!("{}{value}:{}", value_text(&taint["key"]), value_text(&taint["effect"]))
    });
    page.lines("Taints", &taints.collect::<Vec<_>>());
    page.field("Unschedulable", if spec["unschedulable"] == true { "true" } else { "false" });
    page.conditions(node);

    page.section("Addresses", |page| {
        for address in items(&status["addresses"]) {
            page.field(&value_text(&address["type"]), value_text(&address["address"]));
        }
    });

    for (title, field) in [("Capacity", "capacity"), ("Allocatable", "allocatable")] {
        page.section(title, |page| {
            for (name, amount) in status[field].as_object().into_iter().flatten() {
                page.field(name, value_text(amount));
            }
        });
    }

    page.section("System Info", |page| {
        for (name, value) in status["nodeInfo"].as_object().into_iter().flatten() {
            page.optional_field(name, value);
        }
    });
    page.optional_field("PodCIDR", &spec["podCIDR"]);

    page.section(&format!("Pods ({} in total)", items(&pods["items"]).count()), |page| {
        let mut rows =
            vec![["Namespace", "Name", "Status", "CPU Requests", "Memory Requests"].map(str::to_owned).to_vec()];
        for pod in items(&pods["items"]) {
            let requested = requests(&pod["spec"]);
            let requests = |resource: &str| requested.get(resource).copied().unwrap_or_default().to_string();
            rows.push(vec![
                value_text(&pod["metadata"]["namespace"]),
                value_text(&pod["metadata"]["name"]),
                value_text(&pod["status"]["phase"]),
                requests("cpu"),
                requests("memory"),
            ]);
        }
        page.table(&rows);
    });

    allocated(page, &status["allocatable"], pods);
}

/// Prints the requests and limits of non-terminated pods as a share of the allocatable resources.
fn allocated(page: &mut Page, allocatable: &Value, pods: &Value) {
    let is_terminal = |pod: &Value| raftsman_api::pod::is_terminal(pod);
    let sum = |extract: fn(&Value) -> Resources| {
        let mut all = Resources::new();
        for pod in items(&pods["items"]).filter(|pod| !is_terminal(pod)) {
            for (name, amount) in extract(&pod["spec"]) {
                *all.entry(name).or_default() += amount;
            }
        }
        all
    };

    let requests = sum(requests);
    let limits = sum(limits);

    let mut rows = vec![["Resource", "Requests", "Limits"].map(str::to_owned).to_vec()];
    for (name, total) in allocatable.as_object().into_iter().flatten().filter(|(name, _)| *name != "pods") {
        let total = value_text(total).parse::<Quantity>().unwrap_or_default();
        let share = |all: &Resources| {
            let amount = all.get(name).copied().unwrap_or_default();
            let percent = i128::from(amount.milli_value()) * 100 / i128::from(total.milli_value()).max(1);
            format!("{amount} ({percent}%)")
        };
        rows.push(vec![name.clone(), share(&requests), share(&limits)]);
    }

    page.section("Allocated", |page| page.table(&rows));
}
