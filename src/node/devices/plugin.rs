//! One driver of devices, by its socket.

use super::DeviceError;
use super::claim::{Claim, Prepared};
use raftsman_proto::dra::{v1, v1beta1};
use raftsman_proto::registration::PluginInfo;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// A plugin that has not answered by then has failed, as with the kubelet. The call is made again.
const PATIENCE: Duration = Duration::from_secs(45);

const V1: &str = "v1.DRAPlugin";
const V1BETA1: &str = "v1beta1.DRAPlugin";

/// A plugin that has registered.
#[derive(Debug, Clone)]
pub struct Plugin {
    /// Its driver's name.
    pub name: String,
    /// It serves the calls under their older name only.
    beta: bool,
    channel: Channel,
}

async fn answered<T>(call: &str, answer: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, DeviceError> {
    match tokio::time::timeout(PATIENCE, answer).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => {
            Err(DeviceError(format!("{call}: rpc error: code = {:?} desc = {}", status.code(), status.message())))
        }
        Err(_) => Err(DeviceError(format!("{call}: the driver has not answered within {PATIENCE:?}"))),
    }
}

fn named(claim: &Claim) -> Vec<v1::Claim> {
    vec![v1::Claim { namespace: claim.namespace.clone(), uid: claim.uid.clone(), name: claim.name.clone() }]
}

/// What a plugin says of one claim: `None` if nothing, else its error, which may be empty.
fn judged(call: &str, claim: &Claim, error: Option<&str>) -> Result<(), DeviceError> {
    match error {
        Some("") => Ok(()),
        Some(error) => Err(DeviceError(format!("{call} failed for ResourceClaim {}: {error}", claim.name))),
        None => Err(DeviceError(format!("{call} skipped ResourceClaim {}", claim.name))),
    }
}

impl Plugin {
    /// The one that says this of itself.
    ///
    /// # Errors
    /// It speaks no version that this node does.
    pub fn new(info: &PluginInfo, channel: Channel) -> Result<Self, DeviceError> {
        let (name, versions) = (info.name.clone(), &info.supported_versions);
        match [V1, V1BETA1].into_iter().find(|known| versions.iter().any(|version| version == known)) {
            Some(version) => Ok(Self { name, beta: version == V1BETA1, channel }),
            None => Err(DeviceError(format!("driver {name:?} serves {versions:?}: this node needs {V1} or {V1BETA1}"))),
        }
    }

    /// Has the driver's devices of a claim made ready.
    pub(super) async fn prepare(&self, claim: &Claim) -> Result<Vec<Prepared>, DeviceError> {
        const CALL: &str = "NodePrepareResources";
        let (request, channel) = (v1::NodePrepareResourcesRequest { claims: named(claim) }, self.channel.clone());
        let call = async {
            match self.beta {
                true => v1beta1::dra_plugin_client::DraPluginClient::new(channel).node_prepare_resources(request).await,
                false => v1::dra_plugin_client::DraPluginClient::new(channel).node_prepare_resources(request).await,
            }
        };
        let answer = answered(CALL, call).await?.claims.remove(&claim.uid);
        judged(CALL, claim, answer.as_ref().map(|answer| answer.error.as_str()))?;
        let devices = answer.into_iter().flat_map(|answer| answer.devices);
        Ok(devices.map(|device| Prepared { requests: device.request_names, cdi_ids: device.cdi_device_ids }).collect())
    }

    /// Has them taken back.
    pub(super) async fn unprepare(&self, claim: &Claim) -> Result<(), DeviceError> {
        const CALL: &str = "NodeUnprepareResources";
        let (request, channel) = (v1::NodeUnprepareResourcesRequest { claims: named(claim) }, self.channel.clone());
        let call = async {
            match self.beta {
                true => {
                    v1beta1::dra_plugin_client::DraPluginClient::new(channel).node_unprepare_resources(request).await
                }
                false => v1::dra_plugin_client::DraPluginClient::new(channel).node_unprepare_resources(request).await,
            }
        };
        let answer = answered(CALL, call).await?.claims.remove(&claim.uid);
        judged(CALL, claim, answer.as_ref().map(|answer| answer.error.as_str()))
    }
}
