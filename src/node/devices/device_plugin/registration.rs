//! Registers device plugins and follows their device lists.
//!
//! Mirrors Kubernetes' `pkg/kubelet/cm/devicemanager/plugin/v1beta1/server.go`.

use super::client::PluginClient;
use super::inventory::{Connection, Resource};
use super::manager::DevicePluginManager;
use crate::{DeviceError, PluginError, socket};
use raftsman_proto::device_plugin::registration_server::{Registration, RegistrationServer};
use raftsman_proto::device_plugin::{Empty, RegisterRequest};
use raftsman_proto::registration::PluginInfo;
use raftsman_resources::kinds::is_extended_resource;
use raftsman_util::task;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

/// The plugin type with which device plugins register in `plugins_registry`.
pub const DEVICE_PLUGIN_TYPE: &str = "DevicePlugin";
const API_VERSION: &str = "v1beta1";

fn validate(resource: &str, versions: &[String]) -> Result<(), DeviceError> {
    if !versions.iter().any(|version| version == API_VERSION) {
        return Err(PluginError::PluginVersions { versions: versions.to_vec(), required: API_VERSION }.into());
    }
    if !is_extended_resource(resource) {
        return Err(PluginError::InvalidResourceName { resource: resource.to_owned() }.into());
    }
    Ok(())
}

pub(super) struct RegistrationService(pub Arc<DevicePluginManager>);

impl RegistrationService {
    async fn connect(&self, request: &RegisterRequest) -> Result<(), DeviceError> {
        validate(&request.resource_name, std::slice::from_ref(&request.version))?;
        let dir = &self.0.dir;
        let endpoint = Path::new(&request.endpoint);
        let is_inside = endpoint.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        if request.endpoint.is_empty() || !is_inside {
            return Err(PluginError::InvalidEndpoint { endpoint: endpoint.to_owned(), dir: dir.clone() }.into());
        }
        self.0.connect(&request.resource_name, &dir.join(endpoint), None).await
    }
}

#[tonic::async_trait]
impl Registration for RegistrationService {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        if let Err(error) = self.connect(&request).await {
            tracing::warn!(resource = ?request.resource_name, %error, "failed to register device plugin");
            return Err(Status::failed_precondition(error.to_string()));
        }
        Ok(Response::new(Empty {}))
    }
}

impl DevicePluginManager {
    /// Serves `device-plugins/kubelet.sock`.
    ///
    /// # Errors
    /// The socket cannot be created, or another process serves it.
    pub async fn serve(self: &Arc<Self>) -> Result<(), DeviceError> {
        let routes = Routes::new(RegistrationServer::new(RegistrationService(Arc::clone(self))));
        socket::serve(&self.dir, routes).await
    }

    /// Registers the plugin found on `socket` in `plugins_registry`, to be called on `endpoint`.
    ///
    /// # Errors
    /// Its API version or resource name is not supported, or it does not respond.
    pub(crate) async fn register(
        self: &Arc<Self>,
        socket: &Path,
        info: &PluginInfo,
        endpoint: &Path,
    ) -> Result<(), DeviceError> {
        validate(&info.name, &info.supported_versions)?;
        self.connect(&info.name, endpoint, Some(socket.to_owned())).await
    }

    /// Deregisters the plugin, if any, whose socket in `plugins_registry` has disappeared.
    pub(crate) fn deregister(&self, socket: &Path) {
        for resource in self.state.lock().resources.values_mut() {
            if resource.connection.as_ref().is_some_and(|own| own.registration_socket.as_deref() == Some(socket)) {
                resource.disconnect(Instant::now());
                self.changes.send_replace(());
            }
        }
    }

    /// Connects to a plugin, which replaces any other for the same resource.
    async fn connect(
        self: &Arc<Self>,
        name: &str,
        endpoint: &Path,
        registration_socket: Option<PathBuf>,
    ) -> Result<(), DeviceError> {
        let client = PluginClient::connect(endpoint).await?;

        // The resource is checkpointed before it is advertised, so that no pod starts without devices after a restart.
        self.state.lock().resources.entry(name.to_owned()).or_default();
        self.write_checkpoint().await?;

        let ended = CancellationToken::new();
        {
            let mut state = self.state.lock();
            let resource = state.resources.entry(name.to_owned()).or_default();
            let connection = Connection { client: client.clone(), registration_socket, ended: ended.clone() };
            // The previous device list stays until the new one arrives, so that no bound pod is rejected in between.
            if let Some(previous) = resource.connection.replace(connection) {
                previous.ended.cancel();
            }
        }
        self.changes.send_replace(());
        tracing::info!(resource = name, "device plugin registered");

        let manager = Arc::clone(self);
        let name = name.to_owned();
        task::spawn(async move {
            if let Some(result) = ended.run_until_cancelled(manager.follow(&name, &client, &ended)).await {
                let error = result.err().map(|status| status.message().to_owned());
                tracing::warn!(resource = name, error, "device plugin disconnected");
                manager.update(&name, &ended, |resource| resource.disconnect(Instant::now()));
            }
        });

        Ok(())
    }

    async fn follow(&self, name: &str, client: &PluginClient, ended: &CancellationToken) -> Result<(), Status> {
        let mut lists = client.list_and_watch().await?;
        while let Some(list) = lists.message().await? {
            self.update(name, ended, |resource| resource.set_devices(list.devices));
        }
        Ok(())
    }

    /// Changes a resource unless the registration has ended. Signals only real changes, because some plugins resend
    /// their list every few seconds.
    fn update(&self, name: &str, ended: &CancellationToken, change: impl FnOnce(&mut Resource)) {
        let mut state = self.state.lock();
        let now = Instant::now();
        let Some(resource) = state.resources.get_mut(name).filter(|_| !ended.is_cancelled()) else { return };
        let capacity = resource.capacity(now);
        let healthy = resource.healthy.clone();
        change(resource);
        if capacity != resource.capacity(now) || healthy != resource.healthy {
            self.changes.send_replace(());
        }
    }
}
