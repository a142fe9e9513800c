//! A small driver of devices (Dynamic Resource Allocation) on one node. As real ones do, it registers on a socket in the kubelet's
//! directory, reads from the API what a claim was given, and writes a file of the Container Device Interface for it.

use crate::cluster::Cluster;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use raftsman_proto::dra::v1::dra_plugin_server::{DraPlugin, DraPluginServer};
use raftsman_proto::dra::v1::{
    Claim, Device, NodePrepareResourceResponse, NodePrepareResourcesRequest, NodePrepareResourcesResponse,
    NodeUnprepareResourceResponse, NodeUnprepareResourcesRequest, NodeUnprepareResourcesResponse,
};
use raftsman_proto::registration::registration_server::{Registration, RegistrationServer};
use raftsman_proto::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

/// Its name.
pub const DRIVER: &str = "cards.e2e.raftsman.io";
/// What its devices are on this machine: a character device that containers may not open unless they are given it.
pub const NODE: &str = "/dev/loop-control";
const SPECS: &str = "/var/run/cdi";

/// The driver, for as long as this is there.
pub struct DeviceDriver {
    /// Serves the socket.
    _runtime: Runtime,
    socket: PathBuf,
    plugin: Plugin,
}

#[derive(Clone)]
struct Plugin {
    cluster: Cluster,
    /// The card of each claim that is prepared, by its uid.
    prepared: Arc<Mutex<BTreeMap<String, String>>>,
    calls: Arc<Mutex<Vec<String>>>,
}

fn spec(claim: &str) -> PathBuf {
    PathBuf::from(SPECS).join(format!("raftsman-e2e-{claim}.json"))
}

impl DeviceDriver {
    /// Serves a node.
    pub fn start(c: &Cluster, node: &str) -> Result<Self> {
        let (runtime, socket) = (Runtime::new()?, c.dir().join(node).join("kubelet/plugins_registry/cards-reg.sock"));
        let _ = fs::remove_file(&socket);
        let listener = {
            let _inside = runtime.enter();
            UnixListener::bind(&socket).with_context(|| socket.display().to_string())?
        };
        let plugin = Plugin { cluster: c.clone(), prepared: Arc::default(), calls: Arc::default() };
        let server = Server::builder()
            .add_service(DraPluginServer::new(plugin.clone()))
            .add_service(RegistrationServer::new(plugin.clone()));
        runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
        Ok(Self { _runtime: runtime, socket, plugin })
    }

    /// `+CARD` for each call that prepared one, `-CARD` for each that took one back.
    pub fn calls(&self) -> Vec<String> {
        self.plugin.calls.lock().clone()
    }
}

impl Drop for DeviceDriver {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.socket);
        self.plugin.prepared.lock().keys().for_each(|claim| drop(fs::remove_file(spec(claim))));
    }
}

impl Plugin {
    fn prepare(&self, claim: &Claim) -> Result<Device> {
        let (object, path) =
            (format!("resourceclaim/{}", claim.name), "{.status.allocation.devices.results[0].device}");
        let card = self.cluster.k(&format!("get {object} -n {} -ojsonpath={path}", claim.namespace))?;
        let manual = self.cluster.dir().join("cards-manual");
        fs::write(&manual, "handle with care")?;
        let edits = json!({
            "env": [format!("CARD={card}")],
            "deviceNodes": [{ "path": "/dev/cards/0", "hostPath": NODE }],
            "mounts": [{ "hostPath": manual, "containerPath": "/manual", "options": ["ro", "bind"] }],
        });
        let (kind, devices) = (format!("{DRIVER}/card"), json!([{ "name": claim.uid, "containerEdits": edits }]));
        fs::create_dir_all(SPECS)?;
        fs::write(spec(&claim.uid), json!({ "cdiVersion": "0.6.0", "kind": kind, "devices": devices }).to_string())?;
        self.calls.lock().push(format!("+{card}"));
        self.prepared.lock().insert(claim.uid.clone(), card.clone());
        Ok(Device { device_name: card, cdi_device_ids: vec![format!("{kind}={}", claim.uid)], ..Device::default() })
    }
}

#[tonic::async_trait]
impl DraPlugin for Plugin {
    async fn node_prepare_resources(
        &self,
        request: Request<NodePrepareResourcesRequest>,
    ) -> Result<Response<NodePrepareResourcesResponse>, Status> {
        let prepare = |claim: Claim| {
            let answer = match tokio::task::block_in_place(|| self.prepare(&claim)) {
                Ok(device) => NodePrepareResourceResponse { devices: vec![device], error: String::new() },
                Err(error) => NodePrepareResourceResponse { devices: Vec::new(), error: format!("{error:#}") },
            };
            (claim.uid, answer)
        };
        Ok(Response::new(NodePrepareResourcesResponse {
            claims: request.into_inner().claims.into_iter().map(prepare).collect(),
        }))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<NodeUnprepareResourcesRequest>,
    ) -> Result<Response<NodeUnprepareResourcesResponse>, Status> {
        let unprepare = |claim: Claim| {
            let _ = fs::remove_file(spec(&claim.uid));
            let card = self.prepared.lock().remove(&claim.uid);
            self.calls.lock().extend(card.map(|card| format!("-{card}")));
            (claim.uid, NodeUnprepareResourceResponse::default())
        };
        let claims = request.into_inner().claims.into_iter().map(unprepare).collect();
        Ok(Response::new(NodeUnprepareResourcesResponse { claims }))
    }
}

#[tonic::async_trait]
impl Registration for Plugin {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        let (r#type, name, supported_versions) =
            ("DRAPlugin".to_owned(), DRIVER.to_owned(), vec!["v1.DRAPlugin".to_owned()]);
        Ok(Response::new(PluginInfo { r#type, name, endpoint: String::new(), supported_versions }))
    }

    async fn notify_registration_status(
        &self,
        _: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}
