//! What the runtime needs for a pod's root.

use super::{Resolver, SpecError, resolv_conf, resources};
use crate::time::given;
use k8s_openapi::api::core::v1::{Pod, PodSpec as Declared};
use raftsman_api::pod::sysctl_sharing;
use raftsman_runtime::border::PodSpec;

const MOST_HOSTNAME: usize = 63;
/// What the kernel takes as the name of a host.
const MOST_NODENAME: usize = 64;

/// The pod's host name: `spec.hostname`, else its own name, cut to what the kernel and DNS take.
pub fn hostname(pod: &Pod) -> String {
    let given = pod.spec.as_ref().and_then(|spec| spec.hostname.clone()).filter(|name| !name.is_empty());
    let name = given.or_else(|| pod.metadata.name.clone()).unwrap_or_default();
    let cut: String = name.chars().take(MOST_HOSTNAME).collect();
    cut.trim_end_matches(['-', '.']).to_owned()
}

/// `HOSTNAME.SUBDOMAIN.NAMESPACE.svc.DOMAIN`, if the pod has a subdomain.
fn fqdn(pod: &Pod, domain: &str) -> Option<String> {
    let subdomain = pod.spec.as_ref()?.subdomain.as_deref().filter(|subdomain| !subdomain.is_empty())?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or("default");
    Some(format!("{}.{subdomain}.{namespace}.svc.{domain}", hostname(pod)))
}

/// What the pod's containers take for the name of their host, and the full name that goes with it.
fn names(pod: &Pod, node: &str, domain: &str) -> (String, Option<String>) {
    let spec = pod.spec.as_ref();
    if spec.and_then(|spec| spec.host_network) == Some(true) {
        return (node.to_owned(), None);
    }
    // Seen from within only: DNS goes by `hostname` and `subdomain`.
    match spec.and_then(|spec| spec.hostname_override.as_deref()).filter(|name| !name.is_empty()) {
        Some(name) => (name.to_owned(), None),
        None => (hostname(pod), fqdn(pod, domain)),
    }
}

/// `securityContext.sysctls`.
pub(super) fn sysctls(spec: &Declared) -> impl Iterator<Item = (String, &str)> {
    let asked = spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten());
    // Both spellings are valid.
    asked.map(|sysctl| (sysctl.name.replace('/', "."), sysctl.value.as_str()))
}

/// What is wrong with the first kernel setting that would change the machine and not the pod alone.
pub fn forbidden_sysctl(pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let (name, _) = sysctls(spec).find(|(name, _)| !matches!(sysctl_sharing(spec, name), Some((_, false))))?;
    Some(format!("forbidden sysctl: {name:?} not allowlisted: it is the machine's, not the pod's"))
}

/// The pod's root. `node` is the host's name, which pods on the host's network have; `pids` the limit of every pod;
/// `fenced`: it runs only while the node's promise holds.
///
/// # Errors
/// A host alias that is no address, a sysctl that no pod has for itself, a host name that is too long.
pub fn pod_spec(
    pod: &Pod,
    node: &str,
    pids: Option<u64>,
    resolver: &Resolver,
    fenced: bool,
) -> Result<PodSpec, SpecError> {
    if let Some(forbidden) = forbidden_sysctl(pod) {
        return Err(SpecError(forbidden));
    }
    let spec = pod.spec.clone().unwrap_or_default();
    let (hostname, fqdn) = names(pod, node, &resolver.domain);
    let fqdn_as_hostname = spec.set_hostname_as_fqdn == Some(true);
    if let Some(fqdn) = fqdn.as_ref().filter(|fqdn| fqdn_as_hostname && fqdn.len() > MOST_NODENAME) {
        return Err(SpecError(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {fqdn} is too long \
             ({MOST_NODENAME} characters is the max, {} characters requested)",
            fqdn.len()
        )));
    }
    let (cpu_shares, cpu_quota, memory) = resources::pod_limits(pod);
    let mut host_aliases = Vec::new();
    for alias in spec.host_aliases.iter().flatten() {
        let ip = alias.ip.parse().map_err(|_| SpecError(format!("hostAliases: {:?} is no address", alias.ip)))?;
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
        resolv_conf: resolv_conf(pod, resolver),
        host_aliases,
        fenced,
        sysctls: sysctls(&spec).map(|(name, value)| (name, value.to_owned())).collect(),
        termination_grace: spec.termination_grace_period_seconds.map(|seconds| given(seconds).as_secs()),
    })
}
