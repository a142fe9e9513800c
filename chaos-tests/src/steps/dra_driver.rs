//! A minimal Dynamic Resource Allocation (DRA) driver for one node. Like a real driver, it registers on a socket in the
//! kubelet's directory, reads a claim's allocation from the API, and writes a Container Device Interface (CDI) spec for
//! it.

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

pub const DRIVER_NAME: &str = "cards.e2e.raftsman.io";
/// The host device behind every card: a character device that containers cannot open unless it is assigned to them.
pub const DEVICE_NODE: &str = "/dev/loop-control";
const CDI_SPEC_DIR: &str = "/var/run/cdi";

/// A running driver. Stops when dropped.
pub struct DraDriver {
    /// Serves the socket.
    _runtime: Runtime,
    socket: PathBuf,
    plugin: Plugin,
}

#[derive(Clone)]
struct Plugin {
    cluster: Cluster,
    /// The card of each prepared claim, by claim UID.
    prepared: Arc<Mutex<BTreeMap<String, String>>>,
    calls: Arc<Mutex<Vec<String>>>,
}

fn cdi_spec_path(claim: &str) -> PathBuf {
    PathBuf::from(CDI_SPEC_DIR).join(format!("raftsman-e2e-{claim}.json"))
}

impl DraDriver {
    /// Starts the driver on `node`.
    pub fn start(c: &Cluster, node: &str) -> Result<Self> {
        let runtime = Runtime::new()?;
        let socket = c.dir().join(node).join("kubelet/plugins_registry/cards-reg.sock");
        let _ = fs::remove_file(&socket);
        let listener = {
            let _guard = runtime.enter();
            UnixListener::bind(&socket).with_context(|| socket.display().to_string())?
        };

        let plugin = Plugin { cluster: c.clone(), prepared: Arc::default(), calls: Arc::default() };
        let server = Server::builder()
            .add_service(DraPluginServer::new(plugin.clone()))
            .add_service(RegistrationServer::new(plugin.clone()));
        runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));

        Ok(Self { _runtime: runtime, socket, plugin })
    }

    /// The calls so far: `+CARD` for each prepare, `-CARD` for each unprepare.
    pub fn calls(&self) -> Vec<String> {
        self.plugin.calls.lock().clone()
    }
}

impl Drop for DraDriver {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.socket);
        self.plugin.prepared.lock().keys().for_each(|claim| drop(fs::remove_file(cdi_spec_path(claim))));
    }
}

impl Plugin {
    fn prepare(&self, claim: &Claim) -> Result<Device> {
        let object = format!("resourceclaim/{}", claim.name);
        let path = "{.status.allocation.devices.results[0].device}";
        let card = self.cluster.k(&format!("get {object} -n {} -ojsonpath={path}", claim.namespace))?;

        let manual = self.cluster.dir().join("cards-manual");
        fs::write(&manual, "handle with care")?;
        let edits = json!({
            "env": [format!("CARD={card}")],
            "deviceNodes": [{ "path": "/dev/cards/0", "hostPath": DEVICE_NODE }],
            "mounts": [{ "hostPath": manual, "containerPath": "/manual", "options": ["ro", "bind"] }],
        });

        let kind = format!("{DRIVER_NAME}/card");
        let devices = json!([{ "name": claim.uid, "containerEdits": edits }]);
        fs::create_dir_all(CDI_SPEC_DIR)?;
        fs::write(
            cdi_spec_path(&claim.uid),
            json!({ "cdiVersion": "0.6.0", "kind": kind, "devices": devices }).to_string(),
        )?;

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
            let response = match tokio::task::block_in_place(|| self.prepare(&claim)) {
                Ok(device) => NodePrepareResourceResponse { devices: vec![device], error: String::new() },
                Err(error) => NodePrepareResourceResponse { devices: Vec::new(), error: format!("{error:#}") },
            };
            (claim.uid, response)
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
            let _ = fs::remove_file(cdi_spec_path(&claim.uid));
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
        let r#type = "DRAPlugin".to_owned();
        let name = DRIVER_NAME.to_owned();
        let supported_versions = vec!["v1.DRAPlugin".to_owned()];
        Ok(Response::new(PluginInfo { r#type, name, endpoint: String::new(), supported_versions }))
    }

    async fn notify_registration_status(
        &self,
        _: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}
