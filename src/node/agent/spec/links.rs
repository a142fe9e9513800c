//! Environment variables of services (`enableServiceLinks`): `MYSQL_SERVICE_HOST` and the like.
//!
//! Mirrors Kubernetes' `pkg/kubelet/envvars/envvars.go`.

use k8s_openapi::api::core::v1::{Pod, Service};
use raftsman_api::clusterset::is_derived_name;

fn to_env_name(name: &str) -> String {
    name.chars().map(|c| if c == '-' { '_' } else { c.to_ascii_uppercase() }).collect()
}

fn cluster_ip(service: &Service) -> Option<&str> {
    let ip = service.spec.as_ref()?.cluster_ip.as_deref()?;
    (!ip.is_empty() && ip != "None").then_some(ip)
}

/// Returns the variables for the Services in the pod's namespace (unless disabled) and, always, for the `kubernetes`
/// Service. Imported Services have none: another cluster could otherwise grow the environment until no container starts.
pub fn service_links<'a>(pod: &Pod, services: impl Iterator<Item = &'a Service>) -> Vec<(String, String)> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let enabled = pod.spec.as_ref().and_then(|spec| spec.enable_service_links).unwrap_or(true);

    let mut variables = Vec::new();
    for service in services {
        let name = service.metadata.name.as_deref().unwrap_or_default();
        let service_namespace = service.metadata.namespace.as_deref().unwrap_or_default();
        let is_api_service = service_namespace == "default" && name == "kubernetes";
        if !(is_api_service || (enabled && service_namespace == namespace && !is_derived_name(name))) {
            continue;
        }

        if let Some(ip) = cluster_ip(service) {
            add_service_variables(&to_env_name(name), ip, service, &mut variables);
        }
    }

    variables
}

fn add_service_variables(prefix: &str, ip: &str, service: &Service, variables: &mut Vec<(String, String)>) {
    let ports = service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
    let mut set = |name: String, value: String| variables.push((name, value));
    let Some(first) = ports.first() else { return };

    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    set(format!("{prefix}_SERVICE_HOST"), ip.to_owned());
    set(format!("{prefix}_SERVICE_PORT"), first.port.to_string());
    for port in ports {
        if let Some(name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            set(format!("{prefix}_SERVICE_PORT_{}", to_env_name(name)), port.port.to_string());
        }
    }

    for (index, port) in ports.iter().enumerate() {
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let lower = protocol.to_ascii_lowercase();
        let number = port.port;
        let url = format!("{lower}://{host}:{number}");
        if index == 0 {
            set(format!("{prefix}_PORT"), url.clone());
        }

        let prefix = format!("{prefix}_PORT_{number}_{}", protocol.to_ascii_uppercase());
        set(prefix.clone(), url);
        set(format!("{prefix}_PROTO"), lower);
        set(format!("{prefix}_PORT"), number.to_string());
        set(format!("{prefix}_ADDR"), ip.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn imported_service_has_no_variables() {
        let pod: Pod = from_value(json!({"metadata": {"namespace": "shop"}})).unwrap();
        let links = |name: &str| {
            let spec = json!({"clusterIP": "10.96.0.5", "ports": [{"port": 80}]});
            let service = from_value(json!({"metadata": {"namespace": "shop", "name": name}, "spec": spec})).unwrap();
            service_links(&pod, [&service].into_iter())
        };
        assert!(!links("web").is_empty());
        assert!(links(&raftsman_api::clusterset::derived_name("web")).is_empty());
    }
}
