//! `/configz`: the node's settings as a KubeletConfiguration.

use raftsman_config::HostConfig;
use raftsman_node_host::log_dir;
use serde_json::{Value, json};
use std::net::IpAddr;

/// Only `kubelet` is copied whole. The rest of the host's configuration has credentials, as may `staticPodURL`.
pub(super) fn configz(config: &HostConfig, cluster_dns: IpAddr) -> Value {
    let kubelet = &config.kubelet;
    let images = kubelet.image_gc_policy();

    let mut settings = json!(kubelet);
    let effective = json!({
        "kind": "KubeletConfiguration",
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "address": config.address,
        "port": kubelet.api_port(),
        "readOnlyPort": 0,
        "authentication": {
            "anonymous": { "enabled": false },
            "webhook": { "enabled": kubelet.api_port() != 0 },
            "x509": { "clientCAFile": config.pki.dir.join("ca.crt").to_string_lossy() },
        },
        "authorization": { "mode": "Webhook" },
        "cgroupDriver": "cgroupfs",
        "clusterDNS": [cluster_dns],
        "clusterDomain": config.network.domain,
        "enableSystemLogHandler": kubelet.serves_system_logs(),
        "evictionHard": kubelet.hard_thresholds(),
        "imageGCHighThresholdPercent": images.high,
        "imageGCLowThresholdPercent": images.low,
        "maxPods": kubelet.pod_limit(),
        "podLogsDir": log_dir(config).join("pods").to_string_lossy(),
        "podPidsLimit": config.pod_pids_limit.map_or(json!(-1), Value::from),
        "serializeImagePulls": kubelet.parallel_pulls() == Some(1),
        "staticPodPath": config.static_pod_path.as_ref().map(|path| path.to_string_lossy()).unwrap_or_default(),
    });

    if let (Some(settings), Value::Object(effective)) = (settings.as_object_mut(), effective) {
        settings.extend(effective);
    }
    json!({ "kubeletconfig": settings })
}
