//! Idempotently creates a host's missing namespace, link and process.

use crate::command::contents;
use crate::host::HostProcess;
use crate::net::{Egress, Links, Namespaces, enter};
use crate::plan::{LocalCluster, LocalHost};
use anyhow::{Context, bail, ensure};
use raftsman_config::Ports;
use std::path::{Path, PathBuf};

/// Counts of what was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Healed {
    /// Namespaces created.
    pub namespaces: usize,
    /// Processes started.
    pub processes: usize,
}

/// The path of the running binary, which hosts execute. Works even if the file has since been replaced.
pub fn binary_path() -> anyhow::Result<PathBuf> {
    let exe = std::env::current_exe().context("failed to locate the raftsman binary")?;
    match exe.to_str().and_then(|path| path.strip_suffix(" (deleted)")) {
        Some(path) => Ok(PathBuf::from(path)),
        None => Ok(exe),
    }
}

/// Ensures the bridge, the outbound route, and these hosts' namespaces and links. Returns the number of namespaces
/// created. A disconnected host stays disconnected.
pub async fn ensure_network<'a>(
    cluster: &LocalCluster,
    hosts: impl IntoIterator<Item = &'a LocalHost>,
    namespaces: &Namespaces,
    links: &Links,
) -> anyhow::Result<usize> {
    let bridge = links.ensure_bridge(cluster).await?;
    Egress::default().open(cluster)?;
    let mut created = 0;
    for host in hosts {
        let name = cluster.link_name(host);
        if !namespaces.exists(&name) {
            // Surviving processes have lost their network for good, so restart the host as after a power loss.
            power_off(cluster, host, namespaces, links).await?;
        }
        let path = namespaces.path(&name);
        if namespaces.ensure(&name)? {
            created += 1;
            init_forwarding(host, &path).with_context(|| format!("host {}", host.name))?;

            // Before the link exists, as raftsman-routes.service does on a machine.
            let config = cluster.config(host);
            let added = raftsman_network::boot::add_blackholes(&config, Some(path.clone())).await;
            added.with_context(|| format!("host {}", host.name))?;
        }
        links.ensure_host(cluster, host, &path, bridge).await?;
    }
    Ok(created)
}

/// Simulates a power loss: removes the host's processes, mounts, link, and namespace with its rules and routes.
pub async fn power_off(
    cluster: &LocalCluster,
    host: &LocalHost,
    namespaces: &Namespaces,
    links: &Links,
) -> anyhow::Result<()> {
    if host.is_node() {
        // Otherwise the kernel would keep forwarding new connections while the processes die, unlike a real power loss.
        links.remove(&cluster.link_name(host)).await?;
    }

    let process = HostProcess::new(cluster, host, namespaces)?;
    tokio::task::spawn_blocking(move || process.kill_all()).await??;
    let errors = contents::unmount_host(&cluster.host_dir(host));

    // Remove the link first: a namespace is destroyed some time after its last user, and the link's name stays in use
    // until then.
    links.remove(&cluster.link_name(host)).await?;
    namespaces.remove(&cluster.link_name(host))?;

    if !errors.is_empty() {
        let reasons: Vec<String> = errors.iter().map(ToString::to_string).collect();
        bail!("host {}: {}", host.name, reasons.join("; "));
    }
    Ok(())
}

/// Starts the host's process. Returns false if it is already running.
pub fn ensure_process(cluster: &LocalCluster, host: &LocalHost, namespaces: &Namespaces) -> anyhow::Result<bool> {
    ensure!(
        !cluster.restoring,
        "the restore of cluster {:?} was interrupted; remove the cluster with `raftsman down`, and run `raftsman up --restore` again",
        cluster.name
    );

    let binary = binary_path()?;
    let config = cluster.host_dir(host).join("config.yaml");
    let command = [&binary, Path::new("serve"), Path::new("--config"), &config as &Path]
        .map(|arg: &Path| arg.to_string_lossy().into_owned());
    let check = || check_ports_free(host, &namespaces.path(&cluster.link_name(host)));
    HostProcess::new(cluster, host, namespaces)?.start(&binary, &command, check)
}

/// Runs `work` on a new thread, because entering a network namespace affects only the calling thread.
fn run_in_namespace<T: Send + 'static>(
    namespace: &Path,
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let path = namespace.to_owned();
    match std::thread::spawn(move || enter(&path).and_then(|()| work())).join() {
        Ok(result) => result,
        Err(_) => bail!("the thread in namespace {} panicked", namespace.display()),
    }
}

/// A node enables forwarding itself, once packets for pods can no longer take its default route.
fn init_forwarding(host: &LocalHost, namespace: &Path) -> anyhow::Result<()> {
    let path = "/proc/sys/net/ipv4/ip_forward";
    let value = if host.is_node() { "0" } else { "1" };

    run_in_namespace(namespace, move || std::fs::write(path, value).with_context(|| format!("set {path} to {value}")))
}

/// Fails if one of the host's ports is in use in its namespace.
fn check_ports_free(host: &LocalHost, namespace: &Path) -> anyhow::Result<()> {
    let ports = Ports::default();
    // A node starts even while the master on its host cannot.
    let required = if host.is_node() { vec![ports.node] } else { vec![ports.api, ports.peer] };
    let name = host.name.clone();
    let address = host.address;
    run_in_namespace(namespace, move || {
        for port in required {
            crate::command::preflight::check_port_free(address, port).with_context(|| format!("host {name}"))?;
        }
        Ok(())
    })
}
