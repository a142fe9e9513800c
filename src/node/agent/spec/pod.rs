//! Builds the runtime spec for a pod's sandbox.

use super::error::{InvalidSpec, SpecError};
use super::{DnsSettings, resolv_conf};
use k8s_openapi::api::core::v1::{Pod, PodSpec as ApiPodSpec};
use raftsman_apimachinery::sysctl::SysctlNamespace;
use raftsman_node_objects::pod::{huge_pages, resources};
use raftsman_node_objects::time::duration_from_secs;
use raftsman_runtime::interface::PodSpec;

const MAX_HOSTNAME_LEN: usize = 63;
/// The kernel's limit on a hostname.
pub(super) const MAX_NODENAME_LEN: usize = 64;

/// Returns `spec.hostname` or else the pod's name, truncated to the limits of the kernel and DNS.
pub fn hostname(pod: &Pod) -> String {
    let given = pod.spec.as_ref().and_then(|spec| spec.hostname.clone()).filter(|name| !name.is_empty());
    let name = given.or_else(|| pod.metadata.name.clone()).unwrap_or_default();
    let truncated: String = name.chars().take(MAX_HOSTNAME_LEN).collect();
    truncated.trim_end_matches(['-', '.']).to_owned()
}

/// `HOSTNAME.SUBDOMAIN.NAMESPACE.svc.DOMAIN`, if the pod has a subdomain.
fn fqdn(pod: &Pod, domain: &str) -> Option<String> {
    let subdomain = pod.spec.as_ref()?.subdomain.as_deref().filter(|subdomain| !subdomain.is_empty())?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or("default");
    Some(format!("{}.{subdomain}.{namespace}.svc.{domain}", hostname(pod)))
}

/// Returns the hostname that the pod's containers see, and its FQDN.
fn hostname_and_fqdn(pod: &Pod, host: &str, domain: &str) -> (String, Option<String>) {
    let spec = pod.spec.as_ref();
    if spec.and_then(|spec| spec.host_network) == Some(true) {
        return (host.to_owned(), None);
    }
    // The override is visible only inside the pod: DNS records use `hostname` and `subdomain`.
    match spec.and_then(|spec| spec.hostname_override.as_deref()).filter(|name| !name.is_empty()) {
        Some(name) => (name.to_owned(), None),
        None => (hostname(pod), fqdn(pod, domain)),
    }
}

/// `securityContext.sysctls`.
pub(super) fn sysctls(spec: &ApiPodSpec) -> impl Iterator<Item = (String, &str)> {
    let requested = spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten());
    requested.map(|sysctl| (super::sysctls::normalize(&sysctl.name), sysctl.value.as_str()))
}

/// Returns an error message for the first sysctl that would affect the host rather than only the pod.
pub fn forbidden_sysctl(pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let (name, _) = sysctls(spec)
        .find(|(name, _)| SysctlNamespace::of(name).is_none_or(|namespace| namespace.is_shared_with_host(spec)))?;
    Some(format!("forbidden sysctl: {name:?} not allowlisted: it would affect the host"))
}

/// Builds the sandbox spec. `host` is the hostname for `hostNetwork` pods, and `pids` the per-pod PID limit. A `fenced`
/// pod runs only while the node's fencing lease is valid.
///
/// # Errors
///
/// An invalid host alias IP, a sysctl that is not namespaced, or a hostname that is too long.
pub fn pod_spec(
    pod: &Pod,
    host: &str,
    pids: Option<u64>,
    dns: &DnsSettings,
    fenced: bool,
) -> Result<PodSpec, SpecError> {
    if let Some(message) = forbidden_sysctl(pod) {
        return Err(InvalidSpec::Sysctl { message }.into());
    }

    let spec = pod.spec.clone().unwrap_or_default();
    let (hostname, fqdn) = hostname_and_fqdn(pod, host, &dns.domain);
    let fqdn_as_hostname = spec.set_hostname_as_fqdn == Some(true);
    if let Some(fqdn) = fqdn.as_ref().filter(|fqdn| fqdn_as_hostname && fqdn.len() > MAX_NODENAME_LEN) {
        return Err(InvalidSpec::FqdnTooLong { fqdn: fqdn.clone() }.into());
    }

    let resources::PodLimits { cpu_shares, cpu_quota, memory } = resources::pod_limits(pod);
    let mut host_aliases = Vec::new();
    for alias in spec.host_aliases.iter().flatten() {
        let ip = alias.ip.parse().map_err(|source| InvalidSpec::HostAlias { ip: alias.ip.clone(), source })?;
        host_aliases.push((ip, alias.hostnames.clone().unwrap_or_default()));
    }

    Ok(PodSpec {
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        name: pod.metadata.name.clone().unwrap_or_default(),
        hostname,
        fqdn,
        fqdn_as_hostname,
        own_users: spec.host_users == Some(false),
        host_network: spec.host_network.unwrap_or(false),
        host_pid: spec.host_pid.unwrap_or(false),
        host_ipc: spec.host_ipc.unwrap_or(false),
        share_pid: spec.share_process_namespace.unwrap_or(false),
        qos: resources::qos(pod),
        cpu_shares,
        cpu_quota,
        memory,
        pids,
        huge_pages: huge_pages::pod_limits(pod),
        resolv_conf: resolv_conf(pod, dns),
        host_aliases,
        fenced,
        has_volume_lease: false,
        sysctls: sysctls(&spec).map(|(name, value)| (name, value.to_owned())).collect(),
        termination_grace: spec.termination_grace_period_seconds.map(|seconds| duration_from_secs(seconds).as_secs()),
    })
}
