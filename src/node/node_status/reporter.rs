//! Tasks that report the Node object and the node's CSI drivers to the masters.

use super::log_sinks::LogSinkReport;
use super::network::{set_network_unavailable, set_path_failures, set_reachability, set_used_ports};
use super::node::{build_node, is_up_to_date};
use super::pressure::{set_pressure_conditions, set_shutting_down};
use super::storage::{set_csi_drivers, set_directory_annotations, set_fenced_volumes};
use crate::network::pod_cidr;
use crate::shared::Shared;
use crate::stream::Identity;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use raftsman_pki::{HOST_TRUST_ANNOTATION, HostTrust};
use raftsman_util::panic_guard::try_catch_blocking;
use std::sync::Arc;
use std::time::Duration;

const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
/// Interval of node status updates. Images change without notification, so the node's image list lags by up to this.
const NODE_STATUS_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before resending a node status that the masters do not reflect yet.
const NODE_STATUS_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a restarting agent of a registered node waits for its network before it reports status. A booting host may
/// be slow, and pods evicted because of a premature NotReady do not come back.
const NETWORK_STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Reports the node's CSI drivers to the masters; initially none.
pub async fn report_csi_drivers(shared: Arc<Shared>) {
    let drivers = &shared.volumes.drivers;
    let mut changes = drivers.subscribe();
    let mut reported = None;
    drivers.wait_for_initial_scan().await;

    loop {
        changes.mark_unchanged();
        let now = drivers.csi_node();
        if reported.as_ref() != Some(&now) {
            match serde_json::to_vec(&now) {
                Ok(json) => shared.outbox.drivers(json.into()),
                Err(error) => tracing::error!(%error, "failed to serialize the node's CSI drivers"),
            }
            reported = Some(now);
        }

        let next = drivers.refresh_volume_limits(&shared.cache).await;
        let delay = async {
            match next {
                Some(next) => tokio::time::sleep(next).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = delay => {}
        }
    }
}

/// Administrators may have set the label before the agent did, often to `true`, and pods select that value.
fn keep_control_plane_value(node: &mut Node, stored: &Node) {
    let own = node.metadata.labels.as_mut().and_then(|labels| labels.get_mut(CONTROL_PLANE_LABEL));
    let stored = stored.metadata.labels.as_ref().and_then(|labels| labels.get(CONTROL_PLANE_LABEL));
    if let Some((own, stored)) = own.filter(|own| own.is_empty()).zip(stored) {
        own.clone_from(stored);
    }
}

/// The host names that a cloud controller manager sets take precedence. The internal addresses stay the configured ones.
fn keep_host_names(node: &mut Node, stored: &Node) {
    let mut addresses = stored.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let has_host_name = addresses.any(|address| address.type_ == "Hostname");

    // The masters keep the types of address that a report omits.
    if has_host_name && let Some(own) = node.status.as_mut().and_then(|status| status.addresses.as_mut()) {
        own.retain(|address| address.type_ != "Hostname");
    }
}

/// Keeps the Node object on the masters up to date.
pub async fn report_node_status(shared: &Shared, identity: &Identity) {
    let mut credentials = identity.credentials().subscribe();
    let mut network = shared.network_ready.subscribe();
    let mut problem = shared.network_problem.subscribe();
    let mut blocked = shared.network_blocked.subscribe();
    let mut path_failures = shared.path_failures.subscribe();
    let mut paths_since = Timestamp::now();
    let mut used_ports = shared.used_ports.subscribe();
    let mut reach = shared.reachability.subscribe();
    let mut masters = shared.fencing.masters();
    let drivers = &shared.volumes.drivers;
    let mut driver_changes = drivers.subscribe();
    let mut device_changes = drivers.devices.device_plugins.subscribe();
    let mut pressure = shared.pressure.subscribe();
    let mut leaving = shared.shutting_down.subscribe();

    // Reporting NotReady, even briefly, would get all the node's pods evicted.
    let is_registered = shared.cache.read().node(&shared.config.name).is_some_and(|node| pod_cidr(node).is_some());
    if is_registered {
        let _ = tokio::time::timeout(NETWORK_STARTUP_TIMEOUT, network.wait_for(|ready| *ready)).await;
    }

    let mut since = Timestamp::now();
    let mut before = *network.borrow();
    let mut blocked_reason = None;
    let mut blocked_since = since;
    let mut log_sinks = LogSinkReport::new(&shared.logs.shipper);

    loop {
        let ready = *network.borrow_and_update();
        if std::mem::replace(&mut before, ready) != ready {
            since = Timestamp::now();
        }

        let images = shared.images.list().await.unwrap_or_default();
        let reason = problem.borrow_and_update().clone();
        let network_state = if ready { Ok(()) } else { Err(reason.as_deref()) };

        let current_blocked = blocked.borrow_and_update().clone();
        if std::mem::replace(&mut blocked_reason, current_blocked) != blocked_reason {
            blocked_since = Timestamp::now();
        }

        masters.mark_unchanged();
        let (fencing, settled) = shared.fencing.declare();
        let certificate_end = identity.not_after();
        let mut node =
            build_node(&shared.config, &shared.machine, fencing, &images, network_state, since, certificate_end);

        let stored = shared.cache.read().node(&shared.config.name).cloned();
        if let Some(stored) = stored {
            keep_control_plane_value(&mut node, &stored);
            if shared.config.kubelet.cloud_provider.is_some() {
                keep_host_names(&mut node, &stored);
            }
        }

        if let Some(trust) = HostTrust::of(&identity.credentials().current()) {
            let annotations = node.metadata.annotations.get_or_insert_default();
            annotations.insert(HOST_TRUST_ANNOTATION.to_owned(), serde_json::json!(trust).to_string());
        }
        shared.fencing.report_witnesses(&mut node);

        set_network_unavailable(&mut node, blocked_reason.as_deref(), blocked_since);
        // `deploy` attributes a condition that is older than `Ready` to an earlier agent.
        set_path_failures(&mut node, path_failures.borrow().as_deref(), paths_since.max(since));
        set_used_ports(&mut node, &used_ports.borrow_and_update());
        crate::host_addresses::annotate(&mut node);
        set_reachability(&mut node, &reach.borrow_and_update());
        set_pressure_conditions(&mut node, &pressure.borrow_and_update());

        driver_changes.mark_unchanged();
        let csi_drivers = Arc::clone(drivers);
        let in_use = try_catch_blocking(move || csi_drivers.in_use()).await.unwrap_or_default();
        set_csi_drivers(&mut node, drivers.labels(), in_use);
        set_fenced_volumes(&mut node, shared).await;
        set_directory_annotations(&mut node, shared.volumes.directories.orphans.lock().as_ref());

        device_changes.mark_unchanged();
        drivers.devices.device_plugins.set_node_resources(&mut node);
        log_sinks.set_annotation(&mut node);
        if *leaving.borrow_and_update() {
            set_shutting_down(&mut node, Timestamp::now());
        }

        match serde_json::to_vec(&node) {
            Ok(json) => shared.outbox.node(json.into()),
            Err(error) => tracing::error!(%error, "failed to serialize the Node object"),
        }

        let stored = shared.cache.read().node(&shared.config.name).cloned();
        let is_stored = stored.is_some_and(|stored| is_up_to_date(&stored, &node));
        let delay = if is_stored && settled { NODE_STATUS_INTERVAL } else { NODE_STATUS_RETRY_DELAY };
        tokio::select! {
            changed = network.changed() => if changed.is_err() { return },
            Ok(()) = problem.changed() => {}
            Ok(()) = blocked.changed() => {}
            Ok(()) = path_failures.changed() => paths_since = Timestamp::now(),
            Ok(()) = used_ports.changed() => {}
            Ok(()) = reach.changed() => {}
            Ok(()) = masters.changed() => {}
            Ok(()) = pressure.changed() => {}
            Ok(()) = driver_changes.changed() => {}
            Ok(()) = device_changes.changed() => {}
            Ok(()) = leaving.changed() => {}
            Ok(()) = credentials.changed() => {}
            () = log_sinks.changed() => {}
            () = shared.node_changed.notified() => {}
            () = tokio::time::sleep(delay) => if !is_stored { shared.outbox.resend_node() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_configured_value_replaces_that_of_the_control_plane_label() {
        let node = |value: Option<&str>| {
            let mut node = Node::default();
            node.metadata.labels = value.map(|value| [(CONTROL_PLANE_LABEL.to_owned(), value.to_owned())].into());
            node
        };
        for (own, expected) in [(Some(""), Some("true")), (Some("configured"), Some("configured")), (None, None)] {
            let mut reported = node(own);
            keep_control_plane_value(&mut reported, &node(Some("true")));
            assert_eq!(reported, node(expected));
        }
    }

    #[test]
    fn host_name_of_a_cloud_controller_is_not_reverted() {
        let node = |name: &str| -> Node {
            let status = serde_json::json!({ "addresses": [{ "type": "Hostname", "address": name }] });
            Node { status: serde_json::from_value(status).unwrap(), ..Node::default() }
        };
        let stored = node("n1.cloud.example");
        let mut reported = node("n1");
        assert!(!is_up_to_date(&stored, &reported));

        keep_host_names(&mut reported, &stored);
        assert!(is_up_to_date(&stored, &reported));
    }
}
