//! An API server for tests: the master's write path and controllers on an in-memory store, without peers or nodes.

mod controllers;
mod history;
mod selection;
#[cfg(test)]
mod tests;

use crate::operations::MasterOperations;
use futures::future::LocalBoxFuture;
use raftsman_api::simulation;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::auth::TokenKey;
use raftsman_apiserver::write::{Api, Caller, Target, WriteOptions};
use raftsman_apiserver::{
    ApiConfig, HttpWebhookClient, NodeClients, Server, ServerError, ServerTls, bootstrap, create_default_roles,
};
use raftsman_config::{NetworkConfig, Ports, Role};
use raftsman_pki::{CertificateAuthority, HostCredentials, HostProfile, Pems, PkiError};
use raftsman_state::level;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::{Store, StoreError};
use raftsman_util::task::SpawnBoxed as _;
use std::fs::Permissions;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The in-memory store has one member, which always leads in this term.
const TERM: u64 = 1;
const MEMBER_ID: u64 = 1;
const MEMBER_NAME: &str = "m1";
/// As in kube-apiserver.
const DEFAULT_TOLERATION_SECONDS: i64 = 300;

pub struct StandaloneConfig {
    /// Port 0 picks a free one.
    pub address: SocketAddr,
    pub network: NetworkConfig,
    /// `*`, `none`, `NAME` or `-NAME`.
    pub controllers: Vec<String>,
    pub disabled_admission_plugins: Vec<String>,
    pub enabled_admission_plugins: Vec<String>,
    pub simulated_nodes: u32,
    /// The serving certificate in place of a generated one, and additional CAs for clients.
    pub tls: Option<Pems>,
    /// Signs service account tokens in place of a generated key, if it is a P-256 key.
    pub token_key: Option<PathBuf>,
    pub token_issuer: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum StandaloneError {
    #[error("cannot listen on {0}")]
    Listen(SocketAddr, #[source] io::Error),
    #[error("cannot create a temporary directory; check TMPDIR")]
    Directory(#[source] io::Error),
    #[error("cannot read the service account key {}", .0.display())]
    TokenKey(PathBuf, #[source] io::Error),
    #[error("unknown controller {name:?}; use *, none, or any of: {}", known.join(", "))]
    UnknownController { name: String, known: Vec<&'static str> },
    #[error("failed to create the built-in objects: {}", .0.message)]
    Bootstrap(Box<Status>),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Server(#[from] ServerError),
}

/// A running server. Dropping it stops the server, and discards its objects and keys.
pub struct Standalone {
    pub address: SocketAddr,
    /// Issues certificates that the server accepts.
    pub ca: CertificateAuthority,
    tasks: JoinSet<()>,
    _pki: TempDir,
}

impl Standalone {
    /// Returns when the server is ready. It responds to no request before its built-in objects exist.
    pub fn start(config: StandaloneConfig) -> LocalBoxFuture<'static, Result<Self, StandaloneError>> {
        Box::pin(start(config))
    }

    /// Returns if the listener or a controller task stops.
    pub async fn failed(&mut self) {
        self.tasks.join_next().await;
    }
}

async fn start(config: StandaloneConfig) -> Result<Standalone, StandaloneError> {
    let listen_error = |error| StandaloneError::Listen(config.address, error);
    let listener = TcpListener::bind(config.address).await.map_err(listen_error)?;
    let address = listener.local_addr().map_err(listen_error)?;

    let pki = tempfile::Builder::new()
        .prefix("raftsman-pki-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(StandaloneError::Directory)?;
    let ca = CertificateAuthority::load_or_generate(pki.path(), "api-only")?;
    let own_pems = issue_host(&ca, address)?;
    let serving_pems = match config.tls.clone() {
        Some(given) => Pems { ca: format!("{}\n{}", own_pems.ca, given.ca), ..given },
        None => own_pems.clone(),
    };

    let credentials = HostCredentials::from(own_pems);
    let nodes = Arc::new(NodeClients::new(credentials.clone()));
    let token_key = choose_token_key(config.token_key.as_deref(), pki.path())?;
    let api = open_api(&config, address.port(), token_key, nodes.clone()).await?;
    create_objects(&api, config.simulated_nodes)
        .await
        .map_err(|status| StandaloneError::Bootstrap(Box::new(status)))?;

    let mut tasks = controllers::spawn(&config, &api, &nodes, credentials, pki.path())?;
    tasks.spawn_boxed(history::compact(api.store().clone()));

    let operations = MasterOperations::default();
    let tls = ServerTls::new(serving_pems.into());
    let server = Server::new(api, &tls, nodes, Arc::new(operations), address.to_string(), None)?;
    tasks.spawn_boxed(async move {
        if let Err(error) = server.run(listener, CancellationToken::new()).await {
            tracing::error!(%error, "the API server stopped");
        }
    });

    Ok(Standalone { address, ca, tasks, _pki: pki })
}

/// Older versions of envtest generate RSA keys. Their suites need working tokens, but hardly ever the key itself.
fn choose_token_key(given: Option<&Path>, pki: &Path) -> Result<PathBuf, StandaloneError> {
    let generated = pki.join("sa.key");
    let Some(given) = given else { return Ok(generated) };

    let pem = std::fs::read_to_string(given).map_err(|error| StandaloneError::TokenKey(given.to_owned(), error))?;
    if TokenKey::parse_all(&pem).is_ok_and(|keys| !keys.is_empty()) {
        return Ok(given.to_owned());
    }

    tracing::warn!(file = %given.display(), "the service account key is not a P-256 key in PKCS#8; using a generated one");
    Ok(generated)
}

fn issue_host(ca: &CertificateAuthority, address: SocketAddr) -> Result<Pems, PkiError> {
    let issued = ca.issue_host(&HostProfile {
        name: MEMBER_NAME.to_owned(),
        roles: vec![Role::Master],
        addresses: vec![address.ip()],
        kubernetes_service_ip: None,
        domain: "cluster.local".to_owned(),
        extra_sans: Vec::new(),
    })?;

    Ok(Pems { ca: ca.certificate().to_owned(), certificate: issued.certificate, key: issued.key })
}

async fn open_api(
    config: &StandaloneConfig,
    api_port: u16,
    token_key: PathBuf,
    nodes: Arc<NodeClients>,
) -> Result<Arc<Api>, StoreError> {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    if let Some(report) = level::report(&store.view(), MEMBER_ID, level::LEVEL, "") {
        store.propose(report).await?;
    }
    if let Some(raise) = level::raise(&store.view(), &[MEMBER_ID], TERM) {
        store.propose(raise).await?;
    }

    let settings = ApiConfig {
        api_port,
        token_key: Some(token_key),
        issuer: config.token_issuer.clone().unwrap_or_else(|| config.network.token_issuer()),
        disabled_admission_plugins: config.disabled_admission_plugins.clone(),
        enabled_admission_plugins: config.enabled_admission_plugins.clone(),
        // Both need real nodes.
        dns_ip: None,
        has_local_path_class: false,
        ..ApiConfig::from_network(&config.network, &Ports::default(), DEFAULT_TOLERATION_SECONDS)
    };
    let webhooks = HttpWebhookClient { store: store.clone(), nodes, node_port: settings.node_port };

    Ok(Api::with_webhook_client(store, settings, Arc::new(webhooks)))
}

async fn create_objects(api: &Api, simulated_nodes: u32) -> Result<(), Status> {
    let caller = Caller::leader(TERM);
    bootstrap(api, &caller).await?;
    create_default_roles(api, &caller, |_| true).await?;

    let nodes = Target::named("", "v1", "nodes", "", "").ok_or_else(|| Status::internal("nodes are not served"))?;
    for number in 0..simulated_nodes {
        let node = simulation::node(&format!("simulated-{number}"), number, "true", false);
        api.create(&caller, &nodes, node, &WriteOptions::default()).await?;
    }
    Ok(())
}
