//! A minimal CSI driver for the end-to-end steps. Its volumes are directories and files on this machine, which every
//! node can reach like shared storage. It serves on a socket in each node's kubelet directory and registers there like
//! any other driver. A volume whose attachment names a block device is that device's ext4 file system instead.

use anyhow::{Context, Result};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use raftsman_proto::csi::node_server::{Node, NodeServer};
use raftsman_proto::csi::node_service_capability::{Rpc, Type, rpc};
use raftsman_proto::csi::volume_capability::AccessType;
use raftsman_proto::csi::volume_usage::Unit;
use raftsman_proto::csi::{self, NodeServiceCapability};
use raftsman_proto::registration::registration_server::{Registration, RegistrationServer};
use raftsman_proto::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use std::fs::{self, File};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

pub const DRIVER_NAME: &str = "e2e.csi.raftsman.io";
/// The key of the block device in a VolumeAttachment's `attachmentMetadata`.
pub const DEVICE_KEY: &str = "device";

/// The driver, running on some nodes until dropped.
pub struct CsiDriver {
    /// Serves the sockets.
    _runtime: Runtime,
    sockets: Vec<PathBuf>,
    data: PathBuf,
}

/// The driver's CSI node service on one node.
#[derive(Clone)]
struct NodePlugin {
    node: String,
    /// The node's kubelet directory.
    kubelet: PathBuf,
    /// The directory that holds all volumes.
    data: PathBuf,
}

impl CsiDriver {
    /// Starts the driver on the given nodes (name and kubelet directory). Volumes are stored under `data`.
    ///
    /// # Errors
    /// A socket cannot be created.
    pub fn start(nodes: &[(&str, PathBuf)], data: PathBuf) -> Result<Self> {
        let runtime = Runtime::new()?;
        fs::create_dir_all(&data)?;

        let mut sockets = Vec::new();
        for (node, kubelet) in nodes {
            let socket = kubelet.join("plugins_registry/e2e-reg.sock");
            let _ = fs::remove_file(&socket);
            let listener = {
                let _guard = runtime.enter();
                UnixListener::bind(&socket).with_context(|| socket.display().to_string())?
            };

            let plugin = NodePlugin { node: (*node).to_owned(), kubelet: kubelet.clone(), data: data.clone() };
            let server = Server::builder()
                .add_service(NodeServer::new(plugin.clone()))
                .add_service(RegistrationServer::new(plugin));
            runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
            sockets.push(socket);
        }

        Ok(Self { _runtime: runtime, sockets, data })
    }
}

impl Drop for CsiDriver {
    fn drop(&mut self) {
        self.sockets.iter().for_each(|socket| drop(fs::remove_file(socket)));
        let _ = fs::remove_dir_all(&self.data);
    }
}

fn internal_error(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

/// Runs a command and returns its standard output if it succeeds.
fn run(program: &str, args: &[&str]) -> Result<String, Status> {
    let output = Command::new(program).args(args).output().map_err(internal_error)?;
    let text =
        String::from_utf8_lossy(if output.status.success() { &output.stdout } else { &output.stderr }).into_owned();
    if output.status.success() { Ok(text.trim().to_owned()) } else { Err(internal_error(format!("{program}: {text}"))) }
}

/// Mounts `source` at `target`, unless something is mounted there.
fn mount_once(source: &Path, target: &Path, fs_type: Option<&str>, flags: MsFlags) -> Result<(), Status> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").map_err(internal_error)?;
    if mounts.contains(&format!(" {} ", target.display())) {
        return Ok(());
    }
    mount(Some(source), target, fs_type, flags, None::<&str>).map_err(internal_error)
}

fn unmount(target: &Path) -> Result<(), Status> {
    match umount2(target, MntFlags::empty()) {
        Ok(()) | Err(nix::Error::EINVAL | nix::Error::ENOENT) => Ok(()),
        Err(error) => Err(internal_error(format!("unmount {}: {error}", target.display()))),
    }
}

impl NodePlugin {
    /// Maps a path under `/var/lib/kubelet` to this node's actual kubelet directory.
    fn host_path(&self, path: &str) -> PathBuf {
        Path::new(path).strip_prefix("/var/lib/kubelet").map_or_else(|_| path.into(), |below| self.kubelet.join(below))
    }

    fn volume(&self, id: &str) -> PathBuf {
        self.data.join(id)
    }

    /// The loop device of a volume on this machine, if it has one.
    fn device(&self, id: &str) -> Result<Option<String>, Status> {
        let file = self.volume(id).display().to_string();
        let devices = run("losetup", &["--noheadings", "--output", "NAME", "--associated", &file])?;
        Ok(devices.lines().next().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()))
    }

    fn publish(&self, request: &csi::NodePublishVolumeRequest) -> Result<(), Status> {
        let volume = self.volume(&request.volume_id);
        let target = self.host_path(&request.target_path);
        let access = request.volume_capability.as_ref().and_then(|capability| capability.access_type.as_ref());
        let source = match access {
            Some(AccessType::Block(_)) => {
                if !volume.exists() {
                    File::create(&volume).and_then(|file| file.set_len(16 << 20)).map_err(internal_error)?;
                }
                if !target.exists() {
                    File::create(&target).map_err(internal_error)?;
                }

                match self.device(&request.volume_id)? {
                    Some(device) => PathBuf::from(device),
                    None => run("losetup", &["--find", "--show", &volume.display().to_string()])?.into(),
                }
            }
            _ if request.publish_context.contains_key(DEVICE_KEY) => {
                fs::create_dir_all(&target).map_err(internal_error)?;
                self.host_path(&request.staging_target_path)
            }
            _ => {
                fs::create_dir_all(&volume).and_then(|()| fs::create_dir_all(&target)).map_err(internal_error)?;
                volume
            }
        };

        mount_once(&source, &target, None, MsFlags::MS_BIND)
    }

    fn unpublish(&self, request: &csi::NodeUnpublishVolumeRequest) -> Result<(), Status> {
        let target = self.host_path(&request.target_path);
        let device = fs::metadata(&target).is_ok_and(|metadata| metadata.file_type().is_block_device());
        unmount(&target)?;
        if let Some(name) = self.device(&request.volume_id)?.filter(|_| device) {
            run("losetup", &["--detach", &name])?;
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Registration for NodePlugin {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        Ok(Response::new(PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: DRIVER_NAME.to_owned(),
            endpoint: "/var/lib/kubelet/plugins_registry/e2e-reg.sock".to_owned(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        _: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl Node for NodePlugin {
    async fn node_stage_volume(
        &self,
        request: Request<csi::NodeStageVolumeRequest>,
    ) -> Result<Response<csi::NodeStageVolumeResponse>, Status> {
        let request = request.into_inner();
        let staged = self.host_path(&request.staging_target_path);
        match request.publish_context.get(DEVICE_KEY) {
            Some(device) => mount_once(Path::new(device), &staged, Some("ext4"), MsFlags::empty())?,
            None => fs::write(staged.join("staged"), &self.node).map_err(internal_error)?,
        }
        Ok(Response::new(csi::NodeStageVolumeResponse {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<csi::NodeUnstageVolumeRequest>,
    ) -> Result<Response<csi::NodeUnstageVolumeResponse>, Status> {
        let staged = self.host_path(&request.into_inner().staging_target_path);
        unmount(&staged)?;
        let _ = fs::remove_file(staged.join("staged"));
        Ok(Response::new(csi::NodeUnstageVolumeResponse {}))
    }

    async fn node_publish_volume(
        &self,
        request: Request<csi::NodePublishVolumeRequest>,
    ) -> Result<Response<csi::NodePublishVolumeResponse>, Status> {
        self.publish(&request.into_inner())?;
        Ok(Response::new(csi::NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<csi::NodeUnpublishVolumeRequest>,
    ) -> Result<Response<csi::NodeUnpublishVolumeResponse>, Status> {
        self.unpublish(&request.into_inner())?;
        Ok(Response::new(csi::NodeUnpublishVolumeResponse {}))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<csi::NodeGetVolumeStatsRequest>,
    ) -> Result<Response<csi::NodeGetVolumeStatsResponse>, Status> {
        if !self.host_path(&request.into_inner().volume_path).exists() {
            return Err(Status::not_found("the volume is not published at this path"));
        }
        let bytes = csi::VolumeUsage { available: 15 << 20, total: 16 << 20, used: 1 << 20, unit: Unit::Bytes.into() };
        Ok(Response::new(csi::NodeGetVolumeStatsResponse { usage: vec![bytes] }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<csi::NodeExpandVolumeRequest>,
    ) -> Result<Response<csi::NodeExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        let capacity_bytes = request.capacity_range.map_or(0, |range| range.required_bytes);

        if let Some(device) = self.device(&request.volume_id)? {
            let length = u64::try_from(capacity_bytes).map_err(internal_error)?;
            let file = File::options().write(true).open(self.volume(&request.volume_id)).map_err(internal_error)?;
            file.set_len(length).map_err(internal_error)?;
            run("losetup", &["--set-capacity", &device])?;
        }

        Ok(Response::new(csi::NodeExpandVolumeResponse { capacity_bytes }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<csi::NodeGetCapabilitiesRequest>,
    ) -> Result<Response<csi::NodeGetCapabilitiesResponse>, Status> {
        let capability = [rpc::Type::StageUnstageVolume, rpc::Type::ExpandVolume, rpc::Type::GetVolumeStats];
        let capabilities = capability
            .map(|capability| NodeServiceCapability { r#type: Some(Type::Rpc(Rpc { r#type: capability as i32 })) });
        Ok(Response::new(csi::NodeGetCapabilitiesResponse { capabilities: capabilities.to_vec() }))
    }

    async fn node_get_info(
        &self,
        _: Request<csi::NodeGetInfoRequest>,
    ) -> Result<Response<csi::NodeGetInfoResponse>, Status> {
        Ok(Response::new(csi::NodeGetInfoResponse { node_id: self.node.clone(), ..Default::default() }))
    }
}
