//! Defaults of pods and pod templates.
//!
//! They include the zero values that Go writes for omitted fields. Controllers compare templates, so a change of either needs a
//! migration of the stored ones.
//!
//! Mirrors Kubernetes' `pkg/apis/core/v1/defaults.go`.

use super::image::default_pull_policy;
use super::resources::{is_cpu_or_memory, is_huge_pages};
use super::status;
use crate::kinds::resource_list::round_up_to_millis;
use crate::kinds::volume::default_source;
use raftsman_api::pod::container_totals;
use raftsman_apimachinery::value::{At, at_mut, ensure, list_mut, remove, set, set_default};
use serde_json::{Map, Value, json};

const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// These once defined init containers. Upstream drops them.
const OBSOLETE_ANNOTATIONS: [&str; 4] = [
    "pod.alpha.kubernetes.io/init-container-statuses",
    "pod.alpha.kubernetes.io/init-containers",
    "pod.beta.kubernetes.io/init-container-statuses",
    "pod.beta.kubernetes.io/init-containers",
];

/// Applies the spec defaults, and those that apply to pods but not to templates.
pub fn default_pod(pod: &mut Value) {
    drop_obsolete_annotations(pod);
    replace_negative_grace_period(pod);
    if let Some(status) = pod.get_mut("status") {
        status::default(status);
    }

    set_default(pod, "spec", json!({}));
    let Some(spec) = pod.get_mut("spec") else { return };

    default_spec(spec);
    default_host_ports(spec);
    set_default(spec, "enableServiceLinks", true);

    for list in ["initContainers", "containers"] {
        list_mut(spec, list).iter_mut().for_each(requests_from_limits);
    }
    default_pod_level_huge_pages(spec);
    default_pod_level_requests(spec);
}

fn drop_obsolete_annotations(pod: &mut Value) {
    let Some(Value::Object(annotations)) = at_mut(pod, "metadata.annotations") else { return };

    annotations.retain(|key, _| !OBSOLETE_ANNOTATIONS.contains(&key.as_str()));
    if annotations.is_empty() {
        remove(pod, "metadata.annotations");
    }
}

/// On the host's network, every container port is a host port.
fn default_host_ports(spec: &mut Value) {
    if !spec.flag("hostNetwork") {
        return;
    }

    for list in ["initContainers", "containers"] {
        for port in list_mut(spec, list).iter_mut().flat_map(|container| list_mut(container, "ports")) {
            if port.int("hostPort").unwrap_or(0) == 0 {
                let number = port.at("containerPort").clone();
                set(port, "hostPort", number);
            }
        }
    }
}

/// A negative grace period counts as one second.
fn replace_negative_grace_period(object: &mut Value) {
    if object.int("spec.terminationGracePeriodSeconds").is_some_and(i64::is_negative) {
        set(object, "spec.terminationGracePeriodSeconds", 1);
    }
}

/// Defaults a container's missing requests to its limits.
fn requests_from_limits(container: &mut Value) {
    let Some(limits) = container.map("resources.limits").cloned() else {
        return;
    };
    let Some(requests) = ensure(container, "resources.requests") else {
        return;
    };
    for (resource, limit) in limits {
        requests.entry(resource).or_insert(limit);
    }
}

/// If the pod has pod-level resources, defaults its limits of huge pages to the sum of the container limits.
fn default_pod_level_huge_pages(spec: &mut Value) {
    if !spec.has("resources.limits") && !spec.has("resources.requests") {
        return;
    }

    for (resource, total) in container_totals(spec, "limits") {
        let is_requested = spec.at("resources.requests").get(&resource).is_some();
        if is_huge_pages(&resource)
            && !is_requested
            && let Some(limits) = ensure(spec, "resources.limits")
        {
            limits.entry(resource).or_insert(total.to_string().into());
        }
    }
}

/// If the pod has pod-level limits, defaults its pod-level requests to the sum of the container requests, or else to
/// the limits (KEP-2837).
fn default_pod_level_requests(spec: &mut Value) {
    let Some(limits) = spec.map("resources.limits").filter(|limits| !limits.is_empty()).cloned() else {
        return;
    };

    let totals = container_totals(spec, "requests").into_iter().filter(|(name, _)| is_cpu_or_memory(name));
    let totals = totals.map(|(name, amount)| (name, Value::from(amount.to_string())));
    let limits = limits.into_iter().filter(|(name, _)| is_cpu_or_memory(name) || is_huge_pages(name));

    for (resource, amount) in totals.chain(limits) {
        if let Some(requests) = ensure(spec, "resources.requests") {
            requests.entry(resource).or_insert(amount);
        }
    }
}

/// Applies defaults to the spec of a pod or template.
pub fn default_spec(spec: &mut Value) {
    if !spec.is_object() {
        return;
    }
    set_default(spec, "restartPolicy", "Always");
    set_default(spec, "dnsPolicy", "ClusterFirst");
    set_default(spec, "schedulerName", "default-scheduler");
    set_default(spec, "terminationGracePeriodSeconds", 30);
    set_default(spec, "securityContext", Value::Object(Map::new()));
    if spec.text("serviceAccountName").is_empty() && spec.has("serviceAccount") {
        let name = spec.at("serviceAccount").clone();
        set(spec, "serviceAccountName", name);
    }
    if spec.has("serviceAccountName") {
        // Keep the deprecated alias in sync.
        let name = spec.at("serviceAccountName").clone();
        set(spec, "serviceAccount", name);
    }

    round_resources(spec);
    round_up_to_millis(spec, "overhead");

    for list in CONTAINER_LISTS {
        list_mut(spec, list).iter_mut().for_each(default_container);
    }
    list_mut(spec, "volumes").iter_mut().for_each(default_volume);

    for sysctl in list_mut(spec, "securityContext.sysctls") {
        set_default(sysctl, "value", "");
    }
    for term in list_mut(spec, "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution") {
        set_default(term, "preference", json!({}));
    }
}

fn round_resources(owner: &mut Value) {
    round_up_to_millis(owner, "resources.limits");
    round_up_to_millis(owner, "resources.requests");
}

fn default_container(container: &mut Value) {
    if container.text("imagePullPolicy").is_empty() {
        let policy = default_pull_policy(container.text("image"));
        set(container, "imagePullPolicy", policy);
    }
    set_default(container, "terminationMessagePath", "/dev/termination-log");
    set_default(container, "terminationMessagePolicy", "File");
    set_default(container, "resources", Value::Object(Map::new()));
    round_resources(container);

    for port in list_mut(container, "ports") {
        set_default(port, "protocol", "TCP");
    }
    for probe in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(probe) = container.get_mut(probe) {
            default_probe(probe);
        }
    }
    for hook in ["lifecycle.postStart", "lifecycle.preStop"] {
        if let Some(hook) = at_mut(container, hook) {
            default_http_get(hook);
            if hook.has("sleep") {
                set_default(hook, "sleep.seconds", 0);
            }
        }
    }
    for variable in list_mut(container, "env") {
        if variable.has("valueFrom.fieldRef") {
            set_default(variable, "valueFrom.fieldRef.apiVersion", "v1");
        }
        if variable.has("valueFrom.resourceFieldRef") {
            set_default(variable, "valueFrom.resourceFieldRef.divisor", "0");
        }
        if variable.has("valueFrom.fileKeyRef") {
            set_default(variable, "valueFrom.fileKeyRef.optional", false);
        }
    }
}

fn default_http_get(handler: &mut Value) {
    if handler.has("httpGet") {
        set_default(handler, "httpGet.path", "/");
        set_default(handler, "httpGet.scheme", "HTTP");
    }
    for header in list_mut(handler, "httpGet.httpHeaders") {
        set_default(header, "value", "");
    }
}

fn default_probe(probe: &mut Value) {
    default_http_get(probe);
    if probe.has("grpc") {
        set_default(probe, "grpc.service", "");
    }
    for (field, number) in
        [("timeoutSeconds", 1), ("periodSeconds", 10), ("successThreshold", 1), ("failureThreshold", 3)]
    {
        if probe.int(field).unwrap_or(0) == 0 {
            set(probe, field, number);
        }
    }
}

fn default_field_items(items: &mut [Value]) {
    for item in items {
        if item.has("fieldRef") {
            set_default(item, "fieldRef.apiVersion", "v1");
        }
        if item.has("resourceFieldRef") {
            set_default(item, "resourceFieldRef.divisor", "0");
        }
    }
}

fn default_volume(volume: &mut Value) {
    let sources = volume.as_object().map_or(0, |map| map.keys().filter(|key| *key != "name").count());
    if sources == 0 {
        set(volume, "emptyDir", json!({}));
    }
    for source in ["secret", "configMap", "downwardAPI", "projected"] {
        if volume.has(source) {
            set_default(volume, &format!("{source}.defaultMode"), 0o644);
        }
    }
    default_source(volume);

    if volume.has("iscsi") {
        set_default(volume, "iscsi.lun", 0);
    }
    if volume.has("image") {
        let policy = default_pull_policy(volume.text("image.reference"));
        set_default(volume, "image.pullPolicy", policy);
    }
    if let Some(template) = at_mut(volume, "ephemeral.volumeClaimTemplate") {
        set_default(template, "metadata", json!({}));
        set_default(template, "spec.volumeMode", "Filesystem");
        at_mut(template, "spec").into_iter().for_each(round_resources);
    }

    default_field_items(list_mut(volume, "downwardAPI.items"));
    for source in list_mut(volume, "projected.sources") {
        if source.has("serviceAccountToken") {
            set_default(source, "serviceAccountToken.expirationSeconds", 3600);
        }
        default_field_items(list_mut(source, "downwardAPI.items"));
    }
}
