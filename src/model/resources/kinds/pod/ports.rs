//! Warnings for conflicting container ports, in upstream's wording.
//!
//! Mirrors Kubernetes' `pkg/api/pod/warnings.go`.

use raftsman_apimachinery::value::At;
use serde_json::Value;

struct Port<'a> {
    at: String,
    value: &'a Value,
}

impl Port<'_> {
    fn host(&self) -> (i64, &str) {
        (self.value.int("hostPort").unwrap_or(0), self.value.text("hostIP"))
    }

    fn same_container_port(&self, other: &Port<'_>) -> bool {
        ["containerPort", "protocol"].iter().all(|field| self.value.at(field) == other.value.at(field))
    }

    /// Returns the kind of conflict between two definitions of the same container port, if any.
    fn conflict_with(&self, other: &Port<'_>) -> Option<&'static str> {
        let (port, ip) = self.host();
        let (other_port, other_ip) = other.host();
        if (port, ip) == (other_port, other_ip) {
            Some("duplicate")
        } else if port == 0 || other_port == 0 {
            Some("overlapping")
        } else if port == other_port && ip.is_empty() != other_ip.is_empty() {
            Some("dangerously ambiguous")
        } else {
            None
        }
    }
}

/// Returns the port warnings for the pod spec at `path`.
pub fn port_warnings(spec: &Value, path: &str) -> Vec<String> {
    let mut all: Vec<Port<'_>> = Vec::new();
    let mut warnings = Vec::new();
    let mut name_warnings = Vec::new();

    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for (index, container) in spec.list(list).iter().enumerate() {
            for (at, value) in container.list("ports").iter().enumerate() {
                let port = Port { at: format!("{path}.{list}[{index}].ports[{at}]"), value };
                if let (0, ip) = port.host()
                    && !ip.is_empty()
                {
                    let name = value.text("name");
                    let number = value.int("containerPort").unwrap_or(0);
                    let protocol = value.text("protocol");
                    warnings.push(format!(
                        "{}: hostIP set without hostPort: {{Name:{name} HostPort:0 ContainerPort:{number} Protocol:{protocol} HostIP:{ip}}}",
                        port.at
                    ));
                }

                for other in all.iter().filter(|other| port.same_container_port(other)) {
                    if let Some(conflict) = port.conflict_with(other) {
                        warnings.push(format!("{}: {conflict} port definition with {}", port.at, other.at));
                    }
                }

                let name = value.text("name");
                let first = all.iter().find(|other| !name.is_empty() && other.value.text("name") == name);
                if let Some(first) = first.map(|first| &first.at) {
                    name_warnings.push(format!(
                        "{}: duplicate port name {name:?} with {first}, services and probes that select ports by name will use {first}",
                        port.at
                    ));
                }

                all.push(port);
            }
        }
    }

    warnings.append(&mut name_warnings);
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn warns_about_conflicting_ports() {
        let spec = json!({ "containers": [
            { "ports": [{ "containerPort": 80, "protocol": "TCP", "name": "web" }, { "containerPort": 80, "protocol": "UDP" }] },
            { "ports": [
                { "containerPort": 80, "protocol": "TCP", "name": "web" },
                { "containerPort": 80, "protocol": "TCP", "hostPort": 8080 },
                { "containerPort": 81, "protocol": "TCP", "hostIP": "10.0.0.1" },
            ] },
        ] });
        assert_eq!(
            port_warnings(&spec, "spec"),
            [
                "spec.containers[1].ports[0]: duplicate port definition with spec.containers[0].ports[0]",
                "spec.containers[1].ports[1]: overlapping port definition with spec.containers[0].ports[0]",
                "spec.containers[1].ports[1]: overlapping port definition with spec.containers[1].ports[0]",
                "spec.containers[1].ports[2]: hostIP set without hostPort: {Name: HostPort:0 ContainerPort:81 Protocol:TCP HostIP:10.0.0.1}",
                "spec.containers[1].ports[0]: duplicate port name \"web\" with spec.containers[0].ports[0], services and probes that select ports by name will use spec.containers[0].ports[0]",
            ]
        );
    }
}
