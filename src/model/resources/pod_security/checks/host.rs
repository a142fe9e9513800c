//! Pod Security checks for host access: namespaces, ports, probe hosts and Windows HostProcess.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/pod-security-admission/policy/check_hostNamespaces.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_hostPorts.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_hostProbesAndhostLifecycle.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_windowsHostProcess.go`

use super::{Violation, container_names, containers, format_containers, plural, quoted, setters};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) fn namespaces(pod: &Value, _: u64) -> Option<Violation> {
    let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|field| pod.at("spec").flag(field));
    let shared: Vec<String> = shared.map(|field| format!("{field}=true")).collect();
    (!shared.is_empty()).then(|| Violation { reason: "host namespaces", detail: shared.join(", ") })
}

fn host_ports(container: &Value) -> impl Iterator<Item = i64> {
    container.list("ports").iter().filter_map(|port| port.int("hostPort")).filter(|port| *port != 0)
}

pub(super) fn ports(pod: &Value, _: u64) -> Option<Violation> {
    let bad = container_names(pod, |container| host_ports(container).next().is_some());
    if bad.is_empty() {
        return None;
    }

    let ports: BTreeSet<String> = containers(pod).flat_map(host_ports).map(|port| port.to_string()).collect();
    let uses = if bad.len() == 1 { "uses" } else { "use" };
    let noun = plural("hostPort", ports.len());
    let sorted = ports.into_iter().collect::<Vec<_>>();

    Some(Violation {
        reason: "hostPort",
        detail: format!("{} {uses} {noun} {}", format_containers(&bad), sorted.join(", ")),
    })
}

/// The hosts that a container's probes and lifecycle hooks target.
fn hosts(container: &Value) -> impl Iterator<Item = &str> {
    let handlers = ["livenessProbe", "readinessProbe", "startupProbe", "lifecycle.postStart", "lifecycle.preStop"];
    let hosts = handlers.into_iter().flat_map(move |path| {
        let handlers = container.at(path);
        [handlers.text("httpGet.host"), handlers.text("tcpSocket.host")]
    });
    hosts.filter(|host| !host.is_empty())
}

pub(super) fn probes(pod: &Value, _: u64) -> Option<Violation> {
    let mut bad = container_names(pod, |container| hosts(container).next().is_some());
    if bad.is_empty() {
        return None;
    }
    bad.sort_unstable();
    let hosts: BTreeSet<&str> = containers(pod).flat_map(hosts).collect();
    let uses = if bad.len() == 1 { "uses" } else { "use" };
    let noun = plural("probe or lifecycle host", hosts.len());
    let detail = format!("{} {uses} {noun} {}", format_containers(&bad), quoted(hosts));
    Some(Violation { reason: "probe or lifecycle host", detail })
}

pub(super) fn windows_process(pod: &Value, _: u64) -> Option<Violation> {
    const FIELD: &str = "securityContext.windowsOptions.hostProcess";
    let bad = container_names(pod, |container| container.flag(FIELD));
    let subject = setters(pod.at("spec").flag(FIELD), &bad)?;
    Some(Violation { reason: "hostProcess", detail: format!("{subject} must not set {FIELD}=true") })
}
