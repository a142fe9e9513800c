//! Pod helpers shared by several crates: resource totals, QoS class and sidecars.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/component-helpers/resource/helpers.go`
//! - `pkg/apis/core/v1/helper/qos/qos.go`

use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeMap;

pub use crate::pod_state::{PodState, is_ready, is_terminal, is_terminal_phase};

/// Conditions that a node sets while they apply and removes afterwards.
pub const RESIZE_CONDITIONS: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];

/// Whether an init container is a sidecar (keeps running).
pub fn is_sidecar(container: &Value) -> bool {
    container.text("restartPolicy") == "Always"
}

/// Amounts by resource name.
pub type Resources = BTreeMap<String, Quantity>;

/// `resources.FIELD` of a container or a pod spec.
pub fn resource_list(owner: &Value, field: &str) -> Resources {
    let map = owner.at("resources").get(field).and_then(Value::as_object);
    map.into_iter()
        .flatten()
        .filter_map(|(name, amount)| Some((name.clone(), amount.as_str()?.parse().ok()?)))
        .collect()
}

fn add(total: &mut Resources, more: &Resources) {
    for (name, amount) in more {
        *total.entry(name.clone()).or_default() += *amount;
    }
}

fn max_into(total: &mut Resources, other: &Resources) {
    for (name, amount) in other {
        let current = total.entry(name.clone()).or_default();
        if *current < *amount {
            *current = *amount;
        }
    }
}

/// Total `requests` or `limits` of a pod's containers, or the peak during initialization if that is higher (KEP-753).
pub fn container_totals(spec: &Value, field: &str) -> Resources {
    let mut running = Resources::new();
    for container in spec.list("containers") {
        add(&mut running, &resource_list(container, field));
    }

    // Init containers run sequentially, alongside the sidecars that started before them.
    let mut sidecars = Resources::new();
    let mut init_peak = Resources::new();
    for container in spec.list("initContainers") {
        let own = resource_list(container, field);
        if is_sidecar(container) {
            add(&mut running, &own);
            add(&mut sidecars, &own);
            max_into(&mut init_peak, &sidecars);
        } else {
            let mut in_use = sidecars.clone();
            add(&mut in_use, &own);
            max_into(&mut init_peak, &in_use);
        }
    }

    max_into(&mut running, &init_peak);
    running
}

/// Like [`container_totals`], but pod-level resources take precedence (KEP-2837).
pub fn pod_totals(spec: &Value, field: &str) -> Resources {
    let mut running = container_totals(spec, field);
    running.extend(resource_list(spec, field));
    running
}

/// Pod totals plus `spec.overhead`.
fn effective(spec: &Value, field: &str) -> Resources {
    let mut running = pod_totals(spec, field);
    for (name, amount) in spec.map("overhead").into_iter().flatten() {
        // Overhead does not add a limit to an unlimited resource.
        if field == "limits" && !running.contains_key(name) {
            continue;
        }
        if let Some(amount) = amount.as_str().and_then(|text| text.parse::<Quantity>().ok()) {
            *running.entry(name.clone()).or_default() += amount;
        }
    }
    running
}

/// A pod's effective requests, including overhead, as the scheduler counts them.
pub fn requests(spec: &Value) -> Resources {
    effective(spec, "requests")
}

/// A pod's effective limits, including overhead.
pub fn limits(spec: &Value) -> Resources {
    effective(spec, "limits")
}

/// `Guaranteed`, `Burstable` or `BestEffort` of a pod spec.
pub fn qos_class(spec: &Value) -> &'static str {
    let cpu_and_memory = |map: Resources| -> Resources {
        map.into_iter()
            .filter(|(name, amount)| matches!(name.as_str(), "cpu" | "memory") && !amount.is_zero())
            .collect()
    };
    let requests_and_limits = |owner: &Value| {
        (cpu_and_memory(resource_list(owner, "requests")), cpu_and_memory(resource_list(owner, "limits")))
    };

    let pod_level = requests_and_limits(spec);
    let all: Vec<(Resources, Resources)> = if pod_level.0.is_empty() && pod_level.1.is_empty() {
        spec.list("containers").iter().chain(spec.list("initContainers")).map(requests_and_limits).collect()
    } else {
        vec![pod_level]
    };

    if all.iter().all(|(requests, limits)| requests.is_empty() && limits.is_empty()) {
        return "BestEffort";
    }

    let guaranteed = all.iter().all(|(requests, limits)| {
        ["cpu", "memory"].iter().all(|name| limits.contains_key(*name) && requests.get(*name) == limits.get(*name))
    });
    if guaranteed { "Guaranteed" } else { "Burstable" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn container(cpu: &str, memory: &str) -> Value {
        json!({ "resources": { "requests": { "cpu": cpu, "memory": memory } } })
    }

    #[test]
    fn requests_use_peak_of_init_containers() {
        let mut sidecar = container("50m", "10Mi");
        sidecar["restartPolicy"] = "Always".into();
        let spec = json!({
            "containers": [container("100m", "64Mi"), container("200m", "64Mi")],
            "initContainers": [container("1", "10Mi"), sidecar, container("900m", "10Mi")],
            "overhead": { "cpu": "10m" },
        });

        let requests = requests(&spec);
        // Running: 300m and the sidecar; starting: 1, then 950m.
        assert_eq!(requests["cpu"].milli_value(), 1010);
        assert_eq!(requests["memory"].to_string(), "138Mi");

        let mut pod_level = spec;
        pod_level["resources"] = json!({ "requests": { "cpu": "2" } });
        let requests = super::requests(&pod_level);
        assert_eq!((requests["cpu"].milli_value(), requests["memory"].to_string().as_str()), (2010, "138Mi"));
    }

    #[test]
    fn qos_classes() {
        let both = |requests: Value, limits: Value| json!({ "containers": [{ "resources": { "requests": requests, "limits": limits } }] });

        assert_eq!(qos_class(&json!({ "containers": [{}] })), "BestEffort");
        assert_eq!(qos_class(&both(json!({ "cpu": "1" }), json!({}))), "Burstable");
        let full = json!({ "cpu": "1", "memory": "1Gi" });
        assert_eq!(qos_class(&both(full.clone(), full.clone())), "Guaranteed");
        assert_eq!(qos_class(&both(json!({ "cpu": "500m", "memory": "1Gi" }), full.clone())), "Burstable");

        // Pod-level resources take precedence.
        let mut pod_level = both(json!({ "cpu": "500m" }), json!({}));
        pod_level["resources"] = json!({ "requests": full, "limits": full });
        assert_eq!(qos_class(&pod_level), "Guaranteed");
        pod_level["resources"] = json!({ "limits": { "cpu": "1" } });
        assert_eq!(qos_class(&pod_level), "Burstable");
    }
}
