//! The bootstrap objects of every cluster. Each new leader creates those that are missing, and deleted ones are
//! recreated.

use crate::ApiConfig;
use crate::write::{Api, Caller, Target, WriteOptions};
use raftsman_api::volumes::{DEFAULT_CLASS_ANNOTATION, LOCAL_PATH, LOCAL_PATH_CLASS};
use raftsman_apimachinery::status::Status;
use raftsman_config::{DNS_CONFIG_KEY, DNS_CONFIG_MAP};
use raftsman_state::{Key, Resource, View};
use serde_json::{Value, json};

const NAMESPACES: &[&str] = &["default", "kube-system", "kube-public", "kube-node-lease"];
const PRIORITY_CLASSES: &[(&str, i32, &str)] = &[
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
];

/// Fails until the first leader has created the namespaces that clients use at once. These two cannot be deleted.
pub(crate) fn check_system_namespaces(view: &View) -> Result<(), String> {
    let is_missing = |name: &&str| view.get(&Key::new(&Resource::from("namespaces"), "", name)).is_none();
    let missing = ["default", "kube-system"].into_iter().find(is_missing);
    missing.map_or(Ok(()), |name| Err(format!("the namespace {name} has not been created yet")))
}

/// Returns, in creation order: the system namespaces, the system PriorityClasses, the ServiceCIDR, the Service
/// `kubernetes`, the StorageClass of the built-in provisioner and, if configured, the DNS ConfigMap.
///
/// # Errors
///
/// The service CIDR has no address.
pub fn bootstrap_objects(config: &ApiConfig) -> Result<Vec<(Key, Value)>, Status> {
    let key = |resource: &str, namespace: &str, name: &str| Key::new(&Resource::from(resource), namespace, name);
    let mut objects = Vec::new();

    for name in NAMESPACES {
        let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
        objects.push((key("namespaces", "", name), namespace));
    }

    for (name, value, description) in PRIORITY_CLASSES {
        let class = json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
            "metadata": { "name": name }, "value": value, "description": description,
        });
        objects.push((key("scheduling.k8s.io/priorityclasses", "", name), class));
    }

    let cidrs: Vec<String> = config.service_cidr.iter().map(ToString::to_string).collect();
    let range = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "metadata": { "name": "kubernetes" }, "spec": { "cidrs": cidrs },
    });
    objects.push((key("networking.k8s.io/servicecidrs", "", "kubernetes"), range));

    let ip = config
        .kubernetes_ip()
        .ok_or_else(|| Status::internal(format!("serviceCidr {} holds no address", config.service_cidr)))?;
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": "kubernetes", "namespace": "default",
            "labels": { "component": "apiserver", "provider": "kubernetes" },
        },
        "spec": {
            "type": "ClusterIP", "clusterIP": ip.to_string(), "sessionAffinity": "None",
            "ports": [{ "name": "https", "protocol": "TCP", "port": 443, "targetPort": config.api_port }],
        },
    });
    objects.push((key("services", "default", "kubernetes"), service));

    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": { "name": LOCAL_PATH_CLASS, "annotations": { DEFAULT_CLASS_ANNOTATION: "true" } },
        "provisioner": LOCAL_PATH, "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    });
    if config.has_local_path_class {
        objects.push((key("storage.k8s.io/storageclasses", "", LOCAL_PATH_CLASS), class));
    }

    if !config.dns.is_empty() {
        let text = serde_yaml::to_string(&config.dns).map_err(|error| Status::internal(error.to_string()))?;
        let (namespace, name) = DNS_CONFIG_MAP;
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": name, "namespace": namespace }, "data": { DNS_CONFIG_KEY: text },
        });
        objects.push((key("configmaps", namespace, name), map));
    }

    Ok(objects)
}

/// The Service `kube-dns`, which gives the nodes' resolver the name that programs expect. `None` if another Service has its address.
///
/// Unlike the [`bootstrap_objects`], it is recreated only by the next leader, so that a Service of that name can replace it.
fn dns_service(config: &ApiConfig, view: &View) -> Option<(Key, Value)> {
    let ip = config.dns_ip?.to_string();
    if view.get(&Key::new(&Resource::from("networking.k8s.io/ipaddresses"), "", &ip)).is_some() {
        return None;
    }

    // With `service-proxy-name`, nodes leave the address to their resolver.
    let labels = json!({ "k8s-app": "kube-dns", "service.kubernetes.io/service-proxy-name": "raftsman-dns" });
    let ports =
        json!([{ "name": "dns", "protocol": "UDP", "port": 53 }, { "name": "dns-tcp", "protocol": "TCP", "port": 53 }]);
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": "kube-dns", "namespace": "kube-system", "labels": labels },
        "spec": { "clusterIP": ip, "ports": ports },
    });

    Some((Key::new(&Resource::from("services"), "kube-system", "kube-dns"), service))
}

/// Creates the missing [`bootstrap_objects`] and the Service `kube-dns`. A leader calls this, with its leader task's caller, before starting
/// controllers.
///
/// # Errors
///
/// The store rejects a write; it is safe to retry.
pub async fn bootstrap(api: &Api, caller: &Caller) -> Result<(), Status> {
    let dns = dns_service(api.config(), &api.store().view());
    for (key, object) in bootstrap_objects(api.config())?.into_iter().chain(dns) {
        // Check first: recreating an object that holds an address would fail on the address, not with AlreadyExists.
        if api.store().view().get(&key).is_some() {
            continue;
        }

        let group = key.resource.group();
        let plural = key.resource.plural();
        let target = Target::named(group, "v1", plural, key.namespace(), "")
            .ok_or_else(|| Status::internal(format!("{plural} are not served")))?;
        match api.create(caller, &target, object, &WriteOptions::default()).await {
            Err(status) if status.reason != "AlreadyExists" => return Err(status),
            _ => {}
        }
    }

    Ok(())
}
