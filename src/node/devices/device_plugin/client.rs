//! gRPC client for one device plugin.
//!
//! Mirrors Kubernetes' `pkg/kubelet/cm/devicemanager/endpoint.go`.

use crate::plugin::call_with_timeout;
use crate::{DeviceError, PluginError};
use raftsman_proto::device_plugin::device_plugin_client::DevicePluginClient;
use raftsman_proto::device_plugin::{
    AllocateRequest, ContainerAllocateRequest, ContainerAllocateResponse, ContainerPreferredAllocationRequest,
    DevicePluginOptions, Empty, ListAndWatchResponse, PreStartContainerRequest, PreferredAllocationRequest,
};
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};

/// A plugin may register shortly before it listens. The kubelet waits as long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, Clone)]
pub(super) struct PluginClient {
    channel: Channel,
    pub options: DevicePluginOptions,
}

impl PluginClient {
    pub async fn connect(socket: &Path) -> Result<Self, DeviceError> {
        let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display()));
        let endpoint = endpoint
            .map_err(|source| PluginError::InvalidSocket { socket: socket.to_owned(), source })?
            .connect_timeout(CONNECT_TIMEOUT);

        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let channel = loop {
            match endpoint.connect().await {
                Ok(channel) => break channel,
                Err(_) if Instant::now() < deadline => sleep(CONNECT_RETRY_DELAY).await,
                Err(error) => return Err(PluginError::Connect { socket: socket.to_owned(), source: error }.into()),
            }
        };

        let mut client = DevicePluginClient::new(channel.clone());
        let options = call_with_timeout("GetDevicePluginOptions", client.get_device_plugin_options(Empty {})).await?;
        Ok(Self { channel, options })
    }

    fn client(&self) -> DevicePluginClient<Channel> {
        DevicePluginClient::new(self.channel.clone())
    }

    /// Has no timeout: a plugin may send nothing until it finds a device.
    pub async fn list_and_watch(&self) -> Result<Streaming<ListAndWatchResponse>, Status> {
        let mut client = self.client();
        client.list_and_watch(Empty {}).await.map(tonic::Response::into_inner)
    }

    /// The devices that the plugin prefers; none if it does not implement the call.
    pub async fn preferred(
        &self,
        available_device_ids: Vec<String>,
        must_include_device_ids: Vec<String>,
        count: usize,
    ) -> Result<Vec<String>, DeviceError> {
        if !self.options.get_preferred_allocation_available {
            return Ok(Vec::new());
        }

        let allocation_size = i32::try_from(count).unwrap_or(i32::MAX);
        let container =
            ContainerPreferredAllocationRequest { available_device_ids, must_include_device_ids, allocation_size };

        let mut client = self.client();
        let request = PreferredAllocationRequest { container_requests: vec![container] };
        let response = call_with_timeout("GetPreferredAllocation", client.get_preferred_allocation(request)).await?;
        Ok(response.container_responses.into_iter().next().unwrap_or_default().device_ids)
    }

    pub async fn allocate(&self, device_ids: Vec<String>) -> Result<ContainerAllocateResponse, DeviceError> {
        let request = AllocateRequest { container_requests: vec![ContainerAllocateRequest { device_ids }] };
        let mut client = self.client();
        let response = call_with_timeout("Allocate", client.allocate(request)).await?;
        let container = response.container_responses.into_iter().next();
        container.ok_or(PluginError::EmptyAllocation.into())
    }

    pub async fn pre_start(&self, device_ids: Vec<String>) -> Result<(), DeviceError> {
        let mut client = self.client();
        let request = PreStartContainerRequest { device_ids };
        call_with_timeout("PreStartContainer", client.pre_start_container(request)).await.map(drop)
    }
}
