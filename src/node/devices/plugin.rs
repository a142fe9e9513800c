//! gRPC client for one DRA plugin.
//!
//! Mirrors Kubernetes' `pkg/kubelet/cm/dra/plugin/dra_plugin.go`.

use crate::claim::{Claim, PreparedDevice};
use crate::{DeviceError, PluginError};
use raftsman_proto::dra::{v1, v1beta1};
use raftsman_proto::registration::PluginInfo;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Timeout for plugin calls, as in the kubelet. A failed call is retried.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);

pub(crate) const V1: &str = "v1.DRAPlugin";
pub(crate) const V1BETA1: &str = "v1beta1.DRAPlugin";

/// A registered DRA plugin.
#[derive(Debug, Clone)]
pub struct Plugin {
    /// The driver name.
    pub name: String,
    /// The plugin serves only the v1beta1 API.
    is_v1beta1: bool,
    channel: Channel,
}

pub(crate) async fn call_with_timeout<T>(
    call: &'static str,
    response: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, DeviceError> {
    match tokio::time::timeout(CALL_TIMEOUT, response).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(PluginError::Call { call, source: Box::new(status) }.into()),
        Err(_) => Err(PluginError::CallTimeout { call, limit: CALL_TIMEOUT }.into()),
    }
}

fn to_proto_claims(claim: &Claim) -> Vec<v1::Claim> {
    vec![v1::Claim { namespace: claim.namespace.clone(), uid: claim.uid.clone(), name: claim.name.clone() }]
}

/// Checks a plugin's result for one claim. `error` is `None` if the claim is missing from the response, and empty on
/// success.
fn check_claim_result(call: &'static str, claim: &Claim, error: Option<&str>) -> Result<(), DeviceError> {
    match error {
        Some("") => Ok(()),
        Some(error) => {
            Err(PluginError::ClaimFailed { call, claim: claim.name.clone(), message: error.to_owned() }.into())
        }
        None => Err(PluginError::ClaimSkipped { call, claim: claim.name.clone() }.into()),
    }
}

impl Plugin {
    /// Creates a client from the plugin's registration info.
    ///
    /// # Errors
    /// The plugin supports no API version that this node supports.
    pub fn new(info: &PluginInfo, channel: Channel) -> Result<Self, DeviceError> {
        let name = info.name.clone();
        let versions = &info.supported_versions;
        match [V1, V1BETA1].into_iter().find(|known| versions.iter().any(|version| version == known)) {
            Some(version) => Ok(Self { name, is_v1beta1: version == V1BETA1, channel }),
            None => Err(PluginError::DriverVersions { driver: name, versions: versions.clone() }.into()),
        }
    }

    /// Prepares the claim's devices that belong to this driver.
    pub(crate) async fn prepare(&self, claim: &Claim) -> Result<Vec<PreparedDevice>, DeviceError> {
        const CALL: &str = "NodePrepareResources";
        let request = v1::NodePrepareResourcesRequest { claims: to_proto_claims(claim) };
        let channel = self.channel.clone();
        let call = async {
            match self.is_v1beta1 {
                true => v1beta1::dra_plugin_client::DraPluginClient::new(channel).node_prepare_resources(request).await,
                false => v1::dra_plugin_client::DraPluginClient::new(channel).node_prepare_resources(request).await,
            }
        };

        let response = call_with_timeout(CALL, call).await?.claims.remove(&claim.uid);
        check_claim_result(CALL, claim, response.as_ref().map(|response| response.error.as_str()))?;

        let devices = response.into_iter().flat_map(|response| response.devices);
        Ok(devices
            .map(|device| PreparedDevice {
                requests: device.request_names,
                cdi_ids: device.cdi_device_ids,
                driver: self.name.clone(),
                pool: device.pool_name,
                name: device.device_name,
            })
            .collect())
    }

    pub(crate) async fn unprepare(&self, claim: &Claim) -> Result<(), DeviceError> {
        const CALL: &str = "NodeUnprepareResources";
        let request = v1::NodeUnprepareResourcesRequest { claims: to_proto_claims(claim) };
        let channel = self.channel.clone();
        let call = async {
            match self.is_v1beta1 {
                true => {
                    v1beta1::dra_plugin_client::DraPluginClient::new(channel).node_unprepare_resources(request).await
                }
                false => v1::dra_plugin_client::DraPluginClient::new(channel).node_unprepare_resources(request).await,
            }
        };

        let response = call_with_timeout(CALL, call).await?.claims.remove(&claim.uid);
        check_claim_result(CALL, claim, response.as_ref().map(|response| response.error.as_str()))
    }
}
