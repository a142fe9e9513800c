//! A fake CSI driver that creates directories instead of mounting and records each call. It registers on its own socket
//! like a real one.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use parking_lot::Mutex;
use raftsman_node_host::KubeletDir;
use raftsman_proto::csi::node_server::{Node, NodeServer};
use raftsman_proto::csi::node_service_capability::{Rpc, Type, rpc};
use raftsman_proto::csi::volume_capability::AccessType;
use raftsman_proto::csi::{self, NodeServiceCapability, Topology, VolumeCapability};
use raftsman_proto::registration::registration_server::{Registration, RegistrationServer};
use raftsman_proto::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

pub const NAME: &str = "fake.csi.example.org";

/// The calls received, and the call that should fail.
#[derive(Default)]
pub struct Log {
    pub calls: Mutex<Vec<String>>,
    pub failing_call: Mutex<Option<&'static str>>,
}

#[derive(Clone)]
pub struct FakeDriver {
    kubelet: KubeletDir,
    pub log: Arc<Log>,
}

impl FakeDriver {
    /// Serves and registers until its task ends.
    pub fn start(kubelet: &KubeletDir) -> (Self, tokio::task::JoinHandle<()>) {
        let driver = Self { kubelet: kubelet.clone(), log: Arc::default() };

        let socket = kubelet.remap(Path::new("/var/lib/kubelet/plugins_registry/fake-reg.sock"));
        fs::create_dir_all(socket.parent().unwrap()).unwrap();
        let _ = fs::remove_file(&socket);
        let incoming = UnixListenerStream::new(UnixListener::bind(&socket).unwrap());

        let server = tonic::transport::Server::builder()
            .add_service(NodeServer::new(driver.clone()))
            .add_service(RegistrationServer::new(driver.clone()));
        let task = tokio::spawn(async move {
            // Removes the socket when the task ends.
            struct SocketGuard(PathBuf);
            impl Drop for SocketGuard {
                fn drop(&mut self) {
                    let _ = fs::remove_file(&self.0);
                }
            }

            let _guard = SocketGuard(socket);
            server.serve_with_incoming(incoming).await.unwrap();
        });

        (driver, task)
    }

    pub fn calls(&self) -> Vec<String> {
        std::mem::take(&mut *self.log.calls.lock())
    }

    fn record_call(&self, call: &'static str, details: &str) -> Result<(), Status> {
        if *self.log.failing_call.lock() == Some(call) {
            return Err(Status::unavailable("not now"));
        }
        self.log.calls.lock().push(format!("{call} {details}"));
        Ok(())
    }
}

fn access_type(capability: &Option<VolumeCapability>) -> &'static str {
    match capability.as_ref().and_then(|capability| capability.access_type.as_ref()) {
        Some(AccessType::Block(_)) => "block",
        Some(AccessType::Mount(_)) => "mount",
        None => "nothing",
    }
}

#[tonic::async_trait]
impl Registration for FakeDriver {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        let info = PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: NAME.to_owned(),
            endpoint: String::new(),
            supported_versions: vec!["1.0.0".to_owned()],
        };
        Ok(Response::new(info))
    }

    async fn notify_registration_status(
        &self,
        request: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        self.record_call("registered", &request.into_inner().plugin_registered.to_string())?;
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl Node for FakeDriver {
    async fn node_stage_volume(
        &self,
        request: Request<csi::NodeStageVolumeRequest>,
    ) -> Result<Response<csi::NodeStageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.record_call("stage", &format!("{} {}", request.volume_id, access_type(&request.volume_capability)))?;
        assert!(self.kubelet.remap(Path::new(&request.staging_target_path)).is_dir());
        Ok(Response::new(csi::NodeStageVolumeResponse {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<csi::NodeUnstageVolumeRequest>,
    ) -> Result<Response<csi::NodeUnstageVolumeResponse>, Status> {
        self.record_call("unstage", &request.into_inner().volume_id)?;
        Ok(Response::new(csi::NodeUnstageVolumeResponse {}))
    }

    async fn node_publish_volume(
        &self,
        request: Request<csi::NodePublishVolumeRequest>,
    ) -> Result<Response<csi::NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        let mut values: Vec<&String> = request.volume_context.values().chain(request.secrets.values()).collect();
        values.sort();
        self.record_call("publish", &format!("{} {values:?}", request.volume_id))?;
        fs::create_dir_all(self.kubelet.remap(Path::new(&request.target_path)))?;
        Ok(Response::new(csi::NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<csi::NodeUnpublishVolumeRequest>,
    ) -> Result<Response<csi::NodeUnpublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.record_call("unpublish", &request.volume_id)?;
        Ok(Response::new(csi::NodeUnpublishVolumeResponse {}))
    }

    async fn node_get_volume_stats(
        &self,
        _: Request<csi::NodeGetVolumeStatsRequest>,
    ) -> Result<Response<csi::NodeGetVolumeStatsResponse>, Status> {
        Err(Status::unimplemented("it has none"))
    }

    async fn node_expand_volume(
        &self,
        request: Request<csi::NodeExpandVolumeRequest>,
    ) -> Result<Response<csi::NodeExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        let capacity_bytes = request.capacity_range.map_or(0, |range| range.required_bytes);
        self.record_call("expand", &format!("{} {capacity_bytes}", request.volume_id))?;
        Ok(Response::new(csi::NodeExpandVolumeResponse { capacity_bytes }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<csi::NodeGetCapabilitiesRequest>,
    ) -> Result<Response<csi::NodeGetCapabilitiesResponse>, Status> {
        let supported = [rpc::Type::StageUnstageVolume, rpc::Type::ExpandVolume];
        let capabilities = supported
            .map(|supported| NodeServiceCapability { r#type: Some(Type::Rpc(Rpc { r#type: supported as i32 })) });
        Ok(Response::new(csi::NodeGetCapabilitiesResponse { capabilities: capabilities.to_vec() }))
    }

    async fn node_get_info(
        &self,
        _: Request<csi::NodeGetInfoRequest>,
    ) -> Result<Response<csi::NodeGetInfoResponse>, Status> {
        let segments = [("topology.example.org/rack".to_owned(), "r1".to_owned())].into();
        Ok(Response::new(csi::NodeGetInfoResponse {
            node_id: "node-1".to_owned(),
            max_volumes_per_node: 5,
            accessible_topology: Some(Topology { segments }),
        }))
    }
}
