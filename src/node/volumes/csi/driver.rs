//! Client for one CSI driver's Node service.
//!
//! Mirrors Kubernetes' `pkg/volume/csi/csi_client.go`.

use super::volume::{CsiVolume, Expansion, PublishParameters, StringMap};
use crate::{CsiError, VolumeError};
use raftsman_proto::csi::node_client::NodeClient;
use raftsman_proto::csi::node_service_capability::{Type, rpc};
use raftsman_proto::csi::{
    CapacityRange, NodeExpandVolumeRequest, NodeGetCapabilitiesRequest, NodeGetInfoRequest, NodeGetVolumeStatsRequest,
    NodePublishVolumeRequest, NodeStageVolumeRequest, NodeUnpublishVolumeRequest, NodeUnstageVolumeRequest,
    VolumeCapability, VolumeUsage,
};
use std::path::Path;
use std::time::{Duration, Instant};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

/// All CSI calls are idempotent, so one that times out is simply retried.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// For connecting, and for the quick `NodeGetInfo` and `NodeGetCapabilities` calls.
const INFO_TIMEOUT: Duration = Duration::from_secs(15);

/// A driver's node service capabilities.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeCapabilities {
    pub stage_unstage: bool,
    pub expand_volume: bool,
    pub volume_stats: bool,
    /// The driver distinguishes one writer on a node from several.
    pub single_node_multi_writer: bool,
    /// The driver applies `fsGroup` itself.
    pub volume_mount_group: bool,
}

/// A registered CSI driver.
#[derive(Debug, Clone)]
pub struct Driver {
    pub name: String,
    /// The driver's ID for this node.
    pub node_id: String,
    /// The volume limit for this node; 0 if unspecified.
    pub max_volumes: i64,
    /// When `max_volumes` was fetched.
    pub refreshed_at: Instant,
    /// The node's topology segments.
    pub topology: StringMap,
    pub capabilities: NodeCapabilities,
    channel: Channel,
}

fn rpc_error(status: Status) -> VolumeError {
    CsiError::Call(Box::new(status)).into()
}

async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<Result<T, Status>, VolumeError> {
    match tokio::time::timeout(limit, call).await {
        Ok(response) => Ok(response.map(Response::into_inner)),
        Err(_) => Err(CsiError::CallTimeout { limit }.into()),
    }
}

async fn call_driver<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, VolumeError> {
    with_timeout(CALL_TIMEOUT, call).await?.map_err(rpc_error)
}

/// For teardown calls, where `NotFound` counts as success.
async fn call_ignoring_not_found<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<(), VolumeError> {
    match with_timeout(CALL_TIMEOUT, call).await? {
        Err(status) if status.code() != Code::NotFound => Err(rpc_error(status)),
        _ => Ok(()),
    }
}

/// Creates a channel that connects lazily, and reconnects after the driver restarts.
pub(super) fn channel(socket: &Path) -> Result<Channel, VolumeError> {
    let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display()));
    let endpoint = endpoint.map_err(|source| CsiError::InvalidSocket { socket: socket.to_owned(), source })?;
    Ok(endpoint.connect_timeout(INFO_TIMEOUT).connect_lazy())
}

fn path_string(path: &Path) -> String {
    path.display().to_string()
}

impl Driver {
    /// Connects to a driver and fetches its node info and capabilities.
    ///
    /// # Errors
    ///
    /// The driver does not respond, or returns no node ID.
    pub async fn connect(name: &str, socket: &Path) -> Result<Self, VolumeError> {
        let channel = channel(socket)?;
        let mut client = NodeClient::new(channel.clone());

        let info = with_timeout(INFO_TIMEOUT, client.node_get_info(NodeGetInfoRequest {})).await?;
        let info = info.map_err(rpc_error)?;
        if info.node_id.is_empty() {
            return Err(CsiError::EmptyNodeId { driver: name.to_owned() }.into());
        }

        let response = with_timeout(INFO_TIMEOUT, client.node_get_capabilities(NodeGetCapabilitiesRequest {})).await?;
        let mut capabilities = NodeCapabilities::default();
        for capability in response.map_err(rpc_error)?.capabilities {
            let Some(Type::Rpc(rpc)) = capability.r#type else { continue };
            match rpc::Type::try_from(rpc.r#type) {
                Ok(rpc::Type::StageUnstageVolume) => capabilities.stage_unstage = true,
                Ok(rpc::Type::ExpandVolume) => capabilities.expand_volume = true,
                Ok(rpc::Type::GetVolumeStats) => capabilities.volume_stats = true,
                Ok(rpc::Type::SingleNodeMultiWriter) => capabilities.single_node_multi_writer = true,
                Ok(rpc::Type::VolumeMountGroup) => capabilities.volume_mount_group = true,
                _ => {}
            }
        }

        let topology = info.accessible_topology.map(|topology| topology.segments.into_iter().collect());
        Ok(Self {
            name: name.to_owned(),
            node_id: info.node_id,
            max_volumes: info.max_volumes_per_node,
            refreshed_at: Instant::now(),
            topology: topology.unwrap_or_default(),
            capabilities,
            channel,
        })
    }

    /// Fetches the current volume limit for this node.
    ///
    /// # Errors
    ///
    /// The call failed or timed out.
    pub async fn fetch_max_volumes(&self) -> Result<i64, VolumeError> {
        let info = with_timeout(INFO_TIMEOUT, self.client().node_get_info(NodeGetInfoRequest {})).await?;
        info.map(|info| info.max_volumes_per_node).map_err(rpc_error)
    }

    /// Returns a copy with a freshly fetched volume limit.
    pub fn with_max_volumes(&self, max_volumes: i64) -> Self {
        Self { max_volumes, refreshed_at: Instant::now(), ..self.clone() }
    }

    fn client(&self) -> NodeClient<Channel> {
        NodeClient::new(self.channel.clone())
    }

    /// Calls `NodeStageVolume`.
    ///
    /// # Errors
    ///
    /// The call failed or timed out.
    pub async fn stage(
        &self,
        volume: &CsiVolume,
        capability: VolumeCapability,
        staging_path: &Path,
    ) -> Result<(), VolumeError> {
        let request = NodeStageVolumeRequest {
            volume_id: volume.handle.clone(),
            publish_context: volume.publish_context.clone().into_iter().collect(),
            staging_target_path: path_string(staging_path),
            volume_capability: Some(capability),
            secrets: volume.stage_secrets.clone().into_iter().collect(),
            volume_context: volume.attributes.clone().into_iter().collect(),
        };
        call_driver(self.client().node_stage_volume(request)).await.map(drop)
    }

    /// Calls `NodePublishVolume` with this volume context and these secrets.
    ///
    /// # Errors
    ///
    /// The call failed or timed out.
    pub async fn publish(
        &self,
        volume: &CsiVolume,
        capability: VolumeCapability,
        (staged, target): (Option<&Path>, &Path),
        PublishParameters { context, secrets }: PublishParameters,
    ) -> Result<(), VolumeError> {
        let request = NodePublishVolumeRequest {
            volume_id: volume.handle.clone(),
            publish_context: volume.publish_context.clone().into_iter().collect(),
            staging_target_path: staged.map(path_string).unwrap_or_default(),
            target_path: path_string(target),
            volume_capability: Some(capability),
            readonly: volume.read_only,
            secrets: secrets.into_iter().collect(),
            volume_context: context.into_iter().collect(),
        };
        call_driver(self.client().node_publish_volume(request)).await.map(drop)
    }

    /// Calls `NodeUnpublishVolume`.
    ///
    /// # Errors
    ///
    /// The call failed or timed out.
    pub async fn unpublish(&self, handle: &str, target: &Path) -> Result<(), VolumeError> {
        let request = NodeUnpublishVolumeRequest { volume_id: handle.to_owned(), target_path: path_string(target) };
        call_ignoring_not_found(self.client().node_unpublish_volume(request)).await
    }

    /// Calls `NodeUnstageVolume`.
    ///
    /// # Errors
    ///
    /// The call failed or timed out.
    pub async fn unstage(&self, handle: &str, staged: &Path) -> Result<(), VolumeError> {
        let request =
            NodeUnstageVolumeRequest { volume_id: handle.to_owned(), staging_target_path: path_string(staged) };
        call_ignoring_not_found(self.client().node_unstage_volume(request)).await
    }

    /// Calls `NodeGetVolumeStats`.
    ///
    /// # Errors
    ///
    /// The call failed or timed out.
    pub async fn volume_stats(
        &self,
        handle: &str,
        (staged, target): (Option<&Path>, &Path),
    ) -> Result<Vec<VolumeUsage>, VolumeError> {
        let request = NodeGetVolumeStatsRequest {
            volume_id: handle.to_owned(),
            volume_path: path_string(target),
            staging_target_path: staged.map(path_string).unwrap_or_default(),
        };
        call_driver(self.client().node_get_volume_stats(request)).await.map(|response| response.usage)
    }

    /// Calls `NodeExpandVolume`.
    ///
    /// # Errors
    ///
    /// The call failed or timed out.
    pub async fn expand(
        &self,
        volume: &CsiVolume,
        expansion: &Expansion,
        (staged, target): (Option<&Path>, &Path),
    ) -> Result<(), VolumeError> {
        let request = NodeExpandVolumeRequest {
            volume_id: volume.handle.clone(),
            volume_path: path_string(target),
            capacity_range: Some(CapacityRange { required_bytes: expansion.bytes, limit_bytes: 0 }),
            staging_target_path: staged.map(path_string).unwrap_or_default(),
            volume_capability: Some(volume.capability(self.capabilities, None)),
            secrets: volume.expand_secrets.clone().into_iter().collect(),
        };
        call_driver(self.client().node_expand_volume(request)).await.map(drop)
    }
}
