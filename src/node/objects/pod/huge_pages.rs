//! Huge pages: the `hugepages-SIZE` resources of a pod, and their cgroup limits.

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use raftsman_apimachinery::quantity::Quantity;
use std::collections::BTreeMap;

const RESOURCE_PREFIX: &str = "hugepages-";

/// Bytes, by page size in bytes.
pub type HugePages = BTreeMap<u64, u64>;

/// Parses a positive quantity such as `2Mi`.
pub fn parse_bytes(text: &str) -> Option<u64> {
    u64::try_from(text.parse::<Quantity>().ok()?.value()).ok().filter(|bytes| *bytes > 0)
}

fn page_size(resource: &str) -> Option<u64> {
    parse_bytes(resource.strip_prefix(RESOURCE_PREFIX)?)
}

fn scale(bytes: u64, [kib, mib, gib]: [&str; 3]) -> String {
    let (shift, unit) =
        [(30, gib), (20, mib)].into_iter().find(|(shift, _)| bytes.checked_shr(*shift) > Some(0)).unwrap_or((10, kib));
    format!("{}{unit}", bytes >> shift)
}

/// The resource of a page size, such as `hugepages-2Mi`.
pub fn resource_name(page_size: u64) -> String {
    format!("{RESOURCE_PREFIX}{}", scale(page_size, ["Ki", "Mi", "Gi"]))
}

/// A page size as the cgroup files name it, such as `2MB`.
fn cgroup_name(page_size: u64) -> String {
    scale(page_size, ["KB", "MB", "GB"])
}

/// The huge pages of the whole pod. Requests equal limits, and validation requires the limits.
pub fn pod_totals(pod: &Pod) -> HugePages {
    let Some(spec) = &pod.spec else { return HugePages::new() };
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut all = containers.map(|container| container.resources.as_ref()).chain([spec.resources.as_ref()]);
    // Most pods have none, and need not be serialized.
    if all.all(|resources| limits_of(resources).is_empty()) {
        return HugePages::new();
    }
    let totals = raftsman_api::pod::limits(&serde_json::to_value(spec).unwrap_or_default());
    let totals = totals.iter().filter_map(|(name, amount)| Some((page_size(name)?, amount.value())));
    totals.filter_map(|(size, bytes)| Some((size, u64::try_from(bytes).ok().filter(|bytes| *bytes > 0)?))).collect()
}

fn limits_of(resources: Option<&ResourceRequirements>) -> HugePages {
    let limits = resources.and_then(|resources| resources.limits.as_ref()).into_iter().flatten();
    limits.filter_map(|(name, amount)| Some((page_size(name)?, parse_bytes(&amount.0).unwrap_or(0)))).collect()
}

/// The limits of the pod's cgroup. The runtime denies all other sizes.
pub fn pod_limits(pod: &Pod) -> BTreeMap<String, u64> {
    pod_totals(pod).into_iter().map(|(size, bytes)| (cgroup_name(size), bytes)).collect()
}

/// A container's limit for each size that its pod has: its own, else the pod-level one, else zero.
pub(super) fn container_limits(pod: &Pod, container: &Container) -> BTreeMap<String, u64> {
    let own = limits_of(container.resources.as_ref());
    let pod_level = limits_of(pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()));
    let limit = |size: u64| own.get(&size).or(pod_level.get(&size)).copied().unwrap_or(0);
    pod_totals(pod).into_keys().map(|size| (cgroup_name(size), limit(size))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_page_sizes() {
        let sizes = [64 << 10, 2 << 20, 1 << 30];
        assert_eq!(sizes.map(resource_name), ["hugepages-64Ki", "hugepages-2Mi", "hugepages-1Gi"]);
        assert_eq!(sizes.map(cgroup_name), ["64KB", "2MB", "1GB"]);
    }

    #[test]
    fn a_container_gets_its_own_limit_or_the_pod_level_one_or_none() {
        let pod: Pod = serde_json::from_value(json!({"spec": {
            "resources": {"limits": {"hugepages-1Gi": "2Gi"}},
            "containers": [{"name": "c", "resources": {"limits": {"hugepages-2Mi": "4Mi"}}}, {"name": "d"}],
        }}))
        .unwrap();
        let expected = |small: u64| BTreeMap::from([("1GB".to_owned(), 2_u64 << 30), ("2MB".to_owned(), small)]);
        let containers = &pod.spec.as_ref().unwrap().containers;
        assert_eq!(pod_limits(&pod), expected(4 << 20));
        assert_eq!(container_limits(&pod, &containers[0]), expected(4 << 20));
        assert_eq!(container_limits(&pod, &containers[1]), expected(0));
    }
}
