//! The agent's side of the resolver: supervises the resolver process and keeps it up to date.

use crate::dns::launch::{ControlClient, DnsSockets, ResolverLauncher};
use crate::dns::port_mapping::LISTEN_PORT;
use crate::dns::protocol::{ControlRequest, ResolverConfig};
use crate::dns::table_owner;
use crate::interface::{
    ControlError, DnsPort, NetworkError, NodeNetwork, ResolverError, ServiceEntry, ServiceKey, ServiceUpdate,
};
use crate::links::Namespace;
use raftsman_util::task;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The port to which clients send.
pub const PORT: u16 = 53;
/// Delay before retrying after the process failed to start.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Handle to the node's resolver. Dropping it leaves the process running.
pub struct Resolver {
    launcher: ResolverLauncher,
    namespace: Namespace,
    commands: mpsc::UnboundedSender<(Command, oneshot::Sender<Result<(), NetworkError>>)>,
}

/// Who has the resolver's sockets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Binding {
    /// They were just bound, and wait for a process.
    New,
    /// A process has them, or will find out that another program does.
    Existing,
}

enum Command {
    /// Keep these sockets for the next process, instead of any earlier ones.
    Reserve(Option<DnsSockets>),
    Configure(ResolverConfig),
    Services(ServiceUpdate),
    Tenants(Vec<(IpAddr, String)>),
    Stop,
}

impl Resolver {
    /// Creates the handle. The process is not contacted or started until it is configured. Every process is given
    /// the socket `table_owner` to hold.
    pub fn new(launcher: ResolverLauncher, namespace: Namespace, table_owner: OwnedFd) -> Self {
        let (commands, receiver) = mpsc::unbounded_channel();
        let supervisor = ProcessSupervisor {
            launcher: launcher.clone(),
            namespace: namespace.clone(),
            reserved: None,
            config: None,
            services: None,
            tenants: Vec::new(),
            table_owner: Arc::new(table_owner),
            client: None,
        };
        task::spawn(supervisor.run(receiver));
        Self { launcher, namespace, commands }
    }

    /// Binds the sockets for the next process, unless the running one has them. The node's DNS address must be assigned.
    ///
    /// # Errors
    /// Another program has the port, while a resolver serves on a different one. That resolver is left running.
    pub async fn bind(&self, node: &NodeNetwork) -> Result<Binding, NetworkError> {
        let config = resolver_config(node);
        let address = config.address;
        // Those of a failed attempt would pass for another program's.
        self.send_command(Command::Reserve(None)).await?;

        match self.namespace.run(move || Ok(DnsSockets::bind(address))).await? {
            Ok(sockets) => self.send_command(Command::Reserve(Some(sockets))).await.map(|()| Binding::New),
            Err(cause) if self.launcher.listens_elsewhere(config).await => {
                Err(ResolverError::Listen { address, cause }.into())
            }
            Err(_) => Ok(Binding::Existing),
        }
    }

    /// Serves DNS on the node's DNS address, which must already be assigned.
    ///
    /// # Errors
    /// The address is in use, or the process cannot be started.
    pub async fn configure(&self, node: &NodeNetwork) -> Result<(), NetworkError> {
        self.send_command(Command::Configure(resolver_config(node))).await
    }

    pub async fn set_services(&self, services: ServiceUpdate) -> Result<(), NetworkError> {
        self.send_command(Command::Services(services)).await
    }

    /// Does not wait, so that pods start while the resolver is down. The supervisor retries on its own.
    pub fn set_tenants(&self, tenants: Vec<(IpAddr, String)>) {
        let _ = self.commands.send((Command::Tenants(tenants), oneshot::channel().0));
    }

    /// Returns the resolver's Prometheus metrics.
    pub async fn metrics(&self) -> Result<String, NetworkError> {
        self.launcher.metrics().await
    }

    /// Stops the process.
    pub async fn stop(&self) -> Result<(), NetworkError> {
        self.send_command(Command::Stop).await
    }

    async fn send_command(&self, command: Command) -> Result<(), NetworkError> {
        let (done, response) = oneshot::channel();
        self.commands.send((command, done)).map_err(|_| ResolverError::SupervisorStopped)?;

        response.await.map_err(|_| ResolverError::SupervisorStopped)?
    }
}

fn resolver_config(node: &NodeNetwork) -> ResolverConfig {
    let mut external_dns = node.external_dns.clone();
    // Forwarding to this resolver itself would loop.
    for servers in external_dns.stub_domains.values_mut().chain([&mut external_dns.upstreams]) {
        servers.retain(|server| server.ip() != node.dns_ip);
    }

    let port = match node.dns_port {
        DnsPort::Direct => PORT,
        DnsPort::Mapped => LISTEN_PORT,
    };

    ResolverConfig {
        address: SocketAddr::new(node.dns_ip, port),
        domain: node.cluster_domain.clone(),
        ranges: node.families.iter().flat_map(|family| [family.service_cidr, family.cluster_cidr]).collect(),
        outside: external_dns,
    }
}

/// Executes commands, and restarts the process if it exits unexpectedly.
struct ProcessSupervisor {
    launcher: ResolverLauncher,
    namespace: Namespace,
    /// Bound ahead of the next process.
    reserved: Option<DnsSockets>,
    config: Option<ResolverConfig>,
    services: Option<BTreeMap<ServiceKey, Arc<ServiceEntry>>>,
    tenants: Vec<(IpAddr, String)>,
    table_owner: Arc<OwnedFd>,
    client: Option<ControlClient>,
}

impl ProcessSupervisor {
    async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<(Command, oneshot::Sender<Result<(), NetworkError>>)>,
    ) {
        loop {
            let exited = async {
                match &self.client {
                    Some(client) => client.wait_for_exit().await,
                    None => tokio::time::sleep(RESTART_DELAY).await,
                }
            };

            tokio::select! {
                biased; // Do not restart an exited process once the handle has been dropped.
                command = commands.recv() => {
                    let Some((command, done)) = command else { return };
                    // The caller may have stopped waiting.
                    let _ = done.send(self.handle(command).await);
                }
                () = exited, if self.config.is_some() => {
                    if self.client.take().is_some() {
                        tracing::warn!("DNS resolver exited unexpectedly; restarting it");
                    }
                    if let Err(error) = self.connect_or_start().await {
                        tracing::error!(%error, "failed to start the DNS resolver; names do not resolve on this node");
                    }
                }
            }
        }
    }

    async fn handle(&mut self, command: Command) -> Result<(), NetworkError> {
        let request = match command {
            Command::Reserve(sockets) => {
                self.reserved = sockets;
                return Ok(());
            }
            Command::Configure(config) => {
                if self.client.is_some() && self.config.as_ref() == Some(&config) {
                    return Ok(());
                }

                // A process keeps the sockets that it started with.
                if self.config.as_ref().is_some_and(|previous| previous.address != config.address) {
                    self.client = None;
                }

                self.config = Some(config.clone());
                ControlRequest::Names(config)
            }
            Command::Services(update) => {
                self.record_services(&update);
                ControlRequest::Services(update)
            }
            Command::Tenants(tenants) if tenants == self.tenants => return Ok(()),
            Command::Tenants(tenants) => {
                self.tenants.clone_from(&tenants);
                ControlRequest::Tenants(tenants)
            }
            Command::Stop => {
                self.reserved = None;
                self.config = None;
                self.services = None;
                self.client = None;
                self.launcher.stop().await;
                return Ok(());
            }
        };

        if let Some(client) = &mut self.client {
            match client.call(&request).await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    tracing::warn!(error = error.to_string(), "DNS resolver failed a control request; restarting it")
                }
            }
            self.client = None;
            self.launcher.stop().await;
        }

        self.connect_or_start().await
    }

    /// Keeps a copy of the Services for replay to a new process.
    fn record_services(&mut self, update: &ServiceUpdate) {
        match update {
            ServiceUpdate::All(all) => {
                self.services = Some(all.iter().map(|service| (service.key(), Arc::clone(service))).collect());
            }
            ServiceUpdate::Changed(changed) => {
                let known = self.services.get_or_insert_default();
                for (key, service) in changed {
                    match service {
                        Some(service) => known.insert(key.clone(), Arc::clone(service)),
                        None => known.remove(key),
                    };
                }
            }
        }
    }

    /// Connects to the process or starts it, then sends it the full state.
    async fn connect_or_start(&mut self) -> Result<(), NetworkError> {
        let Some(config) = self.config.clone() else { return Ok(()) };
        let mut requests = vec![ControlRequest::Names(config.clone()), ControlRequest::Tenants(self.tenants.clone())];
        requests.extend(
            self.services
                .as_ref()
                .map(|all| ControlRequest::Services(ServiceUpdate::All(all.values().cloned().collect()))),
        );

        match self.launcher.find().await {
            Ok(Some(client)) => match send_all(client, &requests).await {
                Ok(client) => {
                    self.client = Some(client);
                    self.deposit_table_owner().await;
                    return Ok(());
                }
                Err(error) => tracing::info!(error = error.to_string(), "replacing the running DNS resolver"),
            },
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "replacing the running DNS resolver"),
        }

        self.launcher.stop().await;
        let sockets = match self.reserved.take().filter(|sockets| sockets.address == config.address) {
            Some(sockets) => sockets,
            None => self.namespace.run(move || Ok(DnsSockets::bind_with_retry(config.address)?)).await?,
        };

        let client = self.launcher.start(&self.namespace, sockets).await?;
        let initialize_error =
            |source| ResolverError::Initialize { directory: self.launcher.directory.clone(), source };
        self.client = Some(send_all(client, &requests).await.map_err(initialize_error)?);
        self.deposit_table_owner().await;

        Ok(())
    }

    async fn deposit_table_owner(&self) {
        let socket = Arc::clone(&self.table_owner);
        if let Err(error) = table_owner::deposit(self.launcher.directory.clone(), socket).await {
            tracing::warn!(%error, "a reload of the host's firewall will lift network policies while the agent is down");
        }
    }
}

async fn send_all(mut client: ControlClient, requests: &[ControlRequest]) -> Result<ControlClient, ControlError> {
    for request in requests {
        client.call(request).await?;
    }
    Ok(client)
}
