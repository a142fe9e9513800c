//! What several rooms ask of a pod's JSON.

use crate::quantity::Quantity;
use crate::value::At;
use k8s_openapi::api::core::v1::PodSpec;
use serde_json::Value;
use std::collections::BTreeMap;

pub use crate::pod_state::{PodState, is_ready, is_terminal, is_terminal_phase};

/// Conditions that a node sets while they hold and takes away after that.
pub const RESIZE_CONDITIONS: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];

/// A container that starts with the init containers and stays.
pub fn is_sidecar(container: &Value) -> bool {
    container.text("restartPolicy") == "Always"
}

/// The field by which a pod shares the namespace of this kernel setting with its machine, and whether it does. `None`: no pod
/// has the setting for itself.
pub fn sysctl_sharing(spec: &PodSpec, name: &str) -> Option<(&'static str, bool)> {
    // Both spellings are valid.
    let name = name.replace('/', ".");
    if name.starts_with("net.") {
        return Some(("hostNetwork", spec.host_network == Some(true)));
    }
    let of_ipc = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."].iter().any(|part| name.starts_with(part));
    of_ipc.then_some(("hostIPC", spec.host_ipc == Some(true)))
}

/// Amounts by resource name.
pub type Resources = BTreeMap<String, Quantity>;

/// `resources.FIELD` of a container or of a pod as a whole.
pub(crate) fn amounts(holder: &Value, field: &str) -> Resources {
    let map = holder.at("resources").get(field).and_then(Value::as_object);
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

fn at_least(total: &mut Resources, least: &Resources) {
    for (name, amount) in least {
        let have = total.entry(name.clone()).or_default();
        if *have < *amount {
            *have = *amount;
        }
    }
}

/// `requests` or `limits` of a pod's containers together, or of the largest init phase (KEP-753).
pub(crate) fn of_containers(spec: &Value, field: &str) -> Resources {
    let mut running = Resources::new();
    for container in spec.list("containers") {
        add(&mut running, &amounts(container, field));
    }
    // Init containers run one after the other, beside the sidecars that started before them.
    let (mut sidecars, mut starting) = (Resources::new(), Resources::new());
    for container in spec.list("initContainers") {
        let own = amounts(container, field);
        if is_sidecar(container) {
            add(&mut running, &own);
            add(&mut sidecars, &own);
            at_least(&mut starting, &sidecars);
        } else {
            let mut now = sidecars.clone();
            add(&mut now, &own);
            at_least(&mut starting, &now);
        }
    }
    at_least(&mut running, &starting);
    running
}

/// The same of the pod: what it says as a whole stands above what its containers say (KEP-2837).
pub(crate) fn of_pod(spec: &Value, field: &str) -> Resources {
    let mut running = of_containers(spec, field);
    running.extend(amounts(spec, field));
    running
}

/// With what the pod costs besides its containers.
fn effective(spec: &Value, field: &str) -> Resources {
    let mut running = of_pod(spec, field);
    for (name, amount) in spec.map("overhead").into_iter().flatten() {
        // What has no limit gets none.
        if field == "limits" && !running.contains_key(name) {
            continue;
        }
        if let Some(amount) = amount.as_str().and_then(|text| text.parse::<Quantity>().ok()) {
            *running.entry(name.clone()).or_default() += amount;
        }
    }
    running
}

/// What the scheduler counts for a pod spec: what the pod or its containers ask for, plus overhead.
pub fn requests(spec: &Value) -> Resources {
    effective(spec, "requests")
}

/// The same of its limits.
pub fn limits(spec: &Value) -> Resources {
    effective(spec, "limits")
}

/// `Guaranteed`, `Burstable` or `BestEffort` of a pod spec.
pub fn qos_class(spec: &Value) -> &'static str {
    let counted = |map: Resources| -> Resources {
        map.into_iter()
            .filter(|(name, amount)| matches!(name.as_str(), "cpu" | "memory") && !amount.is_zero())
            .collect()
    };
    let of = |holder: &Value| (counted(amounts(holder, "requests")), counted(amounts(holder, "limits")));
    let whole = of(spec);
    let all: Vec<(Resources, Resources)> = if whole.0.is_empty() && whole.1.is_empty() {
        spec.list("containers").iter().chain(spec.list("initContainers")).map(of).collect()
    } else {
        vec![whole]
    };
    if all.iter().all(|(requests, limits)| requests.is_empty() && limits.is_empty()) {
        return "BestEffort";
    }
    let guaranteed = all.iter().all(|(requests, limits)| {
        ["cpu", "memory"].iter().all(|name| match (requests.get(*name), limits.get(*name)) {
            (Some(request), Some(limit)) => request == limit,
            (None, Some(_)) => true,
            _ => false,
        })
    });
    if guaranteed { "Guaranteed" } else { "Burstable" }
}

/// All ports that a pod's containers take on their host: (`hostIP`, protocol, port).
pub fn host_ports(spec: &Value) -> Vec<(String, String, i64)> {
    let ports = spec
        .list("containers")
        .iter()
        .chain(spec.list("initContainers").iter().filter(|container| is_sidecar(container)))
        .flat_map(|container| container.list("ports"));
    ports
        .filter_map(|port| {
            let number = port.int("hostPort").filter(|number| *number > 0)?;
            let protocol = if port.text("protocol").is_empty() { "TCP" } else { port.text("protocol") };
            Some((port.text("hostIP").to_owned(), protocol.to_owned(), number))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    fn container(cpu: &str, memory: &str) -> Value {
        json!({ "resources": { "requests": { "cpu": cpu, "memory": memory } } })
    }

    #[test]
    fn init_containers_count_by_their_largest() {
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
        let mut whole = spec;
        whole["resources"] = json!({ "requests": { "cpu": "2" } });
        let requests = super::requests(&whole);
        assert_eq!((requests["cpu"].milli_value(), requests["memory"].to_string().as_str()), (2010, "138Mi"));
    }

    #[test]
    fn classes() {
        let both = |requests: Value, limits: Value| json!({ "containers": [{ "resources": { "requests": requests, "limits": limits } }] });
        assert_eq!(qos_class(&json!({ "containers": [{}] })), "BestEffort");
        assert_eq!(qos_class(&both(json!({ "cpu": "1" }), json!({}))), "Burstable");
        let full = json!({ "cpu": "1", "memory": "1Gi" });
        assert_eq!(qos_class(&both(full.clone(), full.clone())), "Guaranteed");
        assert_eq!(qos_class(&both(json!({ "cpu": "500m", "memory": "1Gi" }), full.clone())), "Burstable");
        // The pod as a whole decides, if it says anything.
        let mut whole = both(json!({ "cpu": "500m" }), json!({}));
        whole["resources"] = json!({ "requests": full, "limits": full });
        assert_eq!(qos_class(&whole), "Guaranteed");
        whole["resources"] = json!({ "limits": { "cpu": "1" } });
        assert_eq!(qos_class(&whole), "Burstable");
    }
}
