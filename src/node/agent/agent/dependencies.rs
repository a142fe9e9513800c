//! The container runtime and network that the agent drives.

use super::create_dir;
use crate::encryption::network_key_path;
use crate::error::AgentError;
use crate::eviction::is_system_stopping;
use crate::images::registries;
use raftsman_config::{HostConfig, lease_page_path, volume_lease_dir};
use raftsman_network::interface::{Network, SharedAddresses};
use raftsman_network::{LinuxConfig, LinuxNetwork, LoadBalancerVips, ResolverLauncher};
use raftsman_node_host::{KubeletDir, image_dir, log_dir, state_dir};
use raftsman_runtime::interface::{Images, Pods};
use raftsman_runtime::{ImageStore, ImageStoreConfig, LocalPods, PodsConfig};
use std::sync::Arc;

/// The runtime and network implementations that the agent uses.
#[derive(Clone)]
pub struct Dependencies {
    pub pods: Arc<dyn Pods>,
    pub images: Arc<dyn Images>,
    pub network: Arc<dyn Network>,
    /// Load balancer IPs that this host may announce.
    pub addresses: Arc<dyn SharedAddresses>,
    /// Whether the host is shutting down when the agent is told to stop. Blocks.
    pub is_shutting_down: fn() -> bool,
}

impl Dependencies {
    /// Checks that this host can run pods, and opens its runtime and network.
    pub(super) async fn for_host(config: &HostConfig) -> Result<Self, AgentError> {
        let state = state_dir(config);
        create_dir(&state)?;
        let problems = raftsman_runtime::preflight(&state);
        if !problems.is_empty() {
            return Err(AgentError::Preflight(problems.join("; ")));
        }
        crate::kernel_settings::apply();

        let root = image_dir(config);
        let registries = registries(config)?;
        let parallel_pulls = config.kubelet.parallel_pulls();
        let images = ImageStore::open(ImageStoreConfig { root, registries, parallel_pulls })?;
        register_own_image(images.clone()).await;

        let group = config.pods_cgroup().to_owned();
        let lease_page = lease_page_path(&state);
        let mut resolver = ResolverLauncher::new(state.join("names"));
        // Run in the cgroup of the pod supervisors, so that it too outlives this process.
        resolver.arguments.push(format!("{}/supervisors", group.trim_end_matches('/')));

        // Shared propagation: CSI drivers mount below this directory from inside containers.
        let kubelet = KubeletDir::new(config.kubelet_dir.clone());
        create_dir(kubelet.root())?;
        raftsman_runtime::share_mounts(kubelet.root()).map_err(|error| AgentError::file(kubelet.root(), error))?;

        let seccomp_dir = kubelet.root().join("seccomp");
        let pods = PodsConfig {
            volume_lease_dir: volume_lease_dir(&lease_page),
            lease_page,
            log_dir: log_dir(config),
            seccomp_dir,
            ..PodsConfig::new(state, group)
        };

        // The supervisors hold the socket of the rules that restrict their pods, so that those rules last as long as they do.
        let key_file = Some(network_key_path(config));
        let network = LinuxConfig { resolver, key_file, ..LinuxConfig::default() };
        let network = LinuxNetwork::inheriting(network, raftsman_runtime::held_socket(&pods).await).await?;
        let held_socket = Some(Arc::new(network.table_owner().await?));
        let pods = LocalPods::new(PodsConfig { held_socket, ..pods }, images.clone()).await?;

        let host_ips = config.addresses().iter().copied().collect();
        let addresses = LoadBalancerVips::new(host_ips).await?;

        Ok(Self {
            pods: Arc::new(pods),
            images: Arc::new(images),
            network: Arc::new(network),
            addresses: Arc::new(addresses),
            is_shutting_down: is_system_stopping,
        })
    }
}

/// Registers an image of this binary, so that its pods need no registry. A failure is not fatal.
async fn register_own_image(images: ImageStore) {
    let registration = tokio::task::spawn_blocking(move || match std::env::current_exe() {
        Ok(binary) => images.register_self_image(&binary).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    });
    if let Ok(Err(error)) = registration.await {
        tracing::warn!("failed to register the image of the raftsman binary: {error}");
    }
}
