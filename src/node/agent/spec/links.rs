//! Environment variables of services (`enableServiceLinks`): `MYSQL_SERVICE_HOST` and the like.
//!
//! Mirrors Kubernetes' `pkg/kubelet/envvars/envvars.go`.

use k8s_openapi::api::core::v1::{Pod, Service};
use raftsman_api::clusterset::is_derived_name;
use raftsman_node_objects::cache::ObjectCache;

const API_NAMESPACE: &str = "default";
const API_SERVICE: &str = "kubernetes";

fn to_env_name(name: &str) -> String {
    name.chars().map(|c| if c == '-' { '_' } else { c.to_ascii_uppercase() }).collect()
}

fn cluster_ip(service: &Service) -> Option<&str> {
    let ip = service.spec.as_ref()?.cluster_ip.as_deref()?;
    (!ip.is_empty() && ip != "None").then_some(ip)
}

/// The Services that a pod of this namespace can have variables for. They are ordered by namespace and name, which
/// decides between two that define the same variable.
pub(super) fn linkable_services<'a>(cache: &'a ObjectCache, namespace: &'a str) -> impl Iterator<Item = &'a Service> {
    let api_service = cache.service(&(API_NAMESPACE.to_owned(), API_SERVICE.to_owned())).map(|service| &**service);
    let before = api_service.filter(|_| API_NAMESPACE < namespace);
    let after = api_service.filter(|_| API_NAMESPACE > namespace);

    before.into_iter().chain(cache.services_in(namespace)).chain(after)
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
        let is_api_service = service_namespace == API_NAMESPACE && name == API_SERVICE;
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
    fn a_namespaces_services_give_the_variables_of_a_scan() {
        let mut cache = ObjectCache::default();
        for (number, namespace) in ["a", "default", "shop", "shop-2"].into_iter().enumerate() {
            for name in ["db", "kubernetes", "web"] {
                let spec = json!({"clusterIP": format!("10.96.0.{number}"), "ports": [{"port": 80}]});
                let service = json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec}).to_string();
                cache.put("services", &(namespace.to_owned(), name.to_owned()), service.as_bytes()).unwrap();
            }
        }

        for namespace in ["a", "default", "empty", "shop", "shop-2"] {
            let pod: Pod = from_value(json!({"metadata": {"namespace": namespace}})).unwrap();
            let links = service_links(&pod, linkable_services(&cache, namespace));
            assert_eq!(links, service_links(&pod, cache.services()), "{namespace}");
        }
    }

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
