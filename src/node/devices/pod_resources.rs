//! The pod resources API on `pod-resources/kubelet.sock`: tells monitoring agents which container has which device.
//!
//! Mirrors Kubernetes' `pkg/kubelet/apis/podresources/server_v1.go`.

use crate::claim::{Claim, container_devices};
use crate::device_plugin::NumaNodes;
use crate::{DeviceError, DeviceManager, socket};
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::{ContainerKind, Containers, is_terminal};
use raftsman_proto::pod_resources::v1::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use raftsman_proto::pod_resources::v1::{
    AllocatableResourcesRequest, AllocatableResourcesResponse, CdiDevice, ClaimResource, ContainerDevices,
    ContainerResources, DynamicResource, GetPodResourcesRequest, GetPodResourcesResponse, ListPodResourcesRequest,
    ListPodResourcesResponse, NumaNode, PodResources, TopologyInfo,
};
use raftsman_proto::pod_resources::v1alpha1::pod_resources_lister_server as v1alpha1;
use std::path::Path;
use std::sync::Arc;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

const SOCKET_DIR: &str = "pod-resources";

/// Serves the pod resources API.
#[derive(Clone)]
pub struct PodResourcesService {
    pub devices: Arc<DeviceManager>,
    pub cache: Arc<RwLock<ObjectCache>>,
}

fn is_active(pod: &Pod) -> bool {
    !pod.status.as_ref().is_some_and(is_terminal)
}

/// One entry per device, as the kubelet reports them.
fn plugin_device((resource_name, id, numa_nodes): (String, String, NumaNodes)) -> ContainerDevices {
    let nodes: Vec<NumaNode> = numa_nodes.into_iter().map(|id| NumaNode { id }).collect();
    let topology = (!nodes.is_empty()).then_some(TopologyInfo { nodes });
    ContainerDevices { resource_name, device_ids: vec![id], topology }
}

fn dynamic_resource(claim: &Claim, container: &Container) -> Option<DynamicResource> {
    let devices = container_devices(std::slice::from_ref(claim), container);
    let claim_resources: Vec<ClaimResource> = devices
        .into_iter()
        .map(|device| ClaimResource {
            cdi_devices: device.cdi_ids.iter().map(|name| CdiDevice { name: name.clone() }).collect(),
            driver_name: device.driver.clone(),
            pool_name: device.pool.clone(),
            device_name: device.name.clone(),
        })
        .collect();

    let claim_name = claim.name.clone();
    let claim_namespace = claim.namespace.clone();
    (!claim_resources.is_empty()).then_some(DynamicResource { claim_name, claim_namespace, claim_resources })
}

impl PodResourcesService {
    /// Serves the socket under the kubelet directory.
    ///
    /// # Errors
    /// The socket cannot be created, or another process serves it.
    pub async fn serve(self, kubelet: &Path) -> Result<(), DeviceError> {
        let routes = Routes::new(PodResourcesListerServer::new(self.clone()))
            .add_service(v1alpha1::PodResourcesListerServer::new(self));
        socket::serve(&kubelet.join(SOCKET_DIR), routes).await
    }

    fn describe(&self, pod: &Pod) -> PodResources {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let claims = self.devices.claims(uid);

        let containers = Containers::iter(pod)
            .filter(|(kind, _)| matches!(kind, ContainerKind::Sidecar | ContainerKind::Main))
            .map(|(_, container)| {
                let allocated = self.devices.device_plugins.container_devices(uid, &container.name);
                ContainerResources {
                    name: container.name.clone(),
                    devices: allocated.into_iter().map(plugin_device).collect(),
                    dynamic_resources: claims.iter().filter_map(|claim| dynamic_resource(claim, container)).collect(),
                }
            });

        PodResources {
            name: pod.metadata.name.clone().unwrap_or_default(),
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            containers: containers.collect(),
        }
    }

    fn describe_all(&self) -> Response<ListPodResourcesResponse> {
        let pods: Vec<Arc<Pod>> = self.cache.read().pods().map(|(_, pod)| Arc::clone(pod)).collect();
        let pod_resources = pods.iter().filter(|pod| is_active(pod)).map(|pod| self.describe(pod)).collect();
        Response::new(ListPodResourcesResponse { pod_resources })
    }
}

#[tonic::async_trait]
impl PodResourcesLister for PodResourcesService {
    async fn list(&self, _: Request<ListPodResourcesRequest>) -> Result<Response<ListPodResourcesResponse>, Status> {
        Ok(self.describe_all())
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<AllocatableResourcesRequest>,
    ) -> Result<Response<AllocatableResourcesResponse>, Status> {
        let devices = self.devices.device_plugins.healthy_devices().into_iter().map(plugin_device).collect();
        Ok(Response::new(AllocatableResourcesResponse { devices }))
    }

    async fn get(&self, request: Request<GetPodResourcesRequest>) -> Result<Response<GetPodResourcesResponse>, Status> {
        let GetPodResourcesRequest { pod_name, pod_namespace } = request.into_inner();
        let name = (pod_namespace, pod_name);
        let pod = self.cache.read().pod(&name).cloned();
        match pod.filter(|pod| is_active(pod)) {
            Some(pod) => Ok(Response::new(GetPodResourcesResponse { pod_resources: Some(self.describe(&pod)) })),
            None => Err(Status::not_found(format!("pod {} in namespace {} not found", name.1, name.0))),
        }
    }
}

#[tonic::async_trait]
impl v1alpha1::PodResourcesLister for PodResourcesService {
    async fn list(&self, _: Request<ListPodResourcesRequest>) -> Result<Response<ListPodResourcesResponse>, Status> {
        Ok(self.describe_all())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lists_only_the_claimed_devices_that_a_container_references() {
        let claim = json!({
            "entries": ["gpus"], "namespace": "x", "name": "shared", "uid": "u", "drivers": [], "devices": [],
            "prepared": [
                {"requests": ["one"], "cdiIds": ["x.io/gpu=0"], "driver": "x.io", "pool": "n1", "name": "d0"},
                {"requests": ["two"], "cdiIds": []},
            ],
        });
        let claim: Claim = serde_json::from_value(claim).unwrap();
        let listed = |reference: serde_json::Value| {
            let container = json!({"name": "c", "resources": {"claims": [reference]}});
            dynamic_resource(&claim, &serde_json::from_value::<Container>(container).unwrap())
        };

        let [driver_name, pool_name, device_name, name] = ["x.io", "n1", "d0", "x.io/gpu=0"].map(str::to_owned);
        let expected = ClaimResource { cdi_devices: vec![CdiDevice { name }], driver_name, pool_name, device_name };
        assert_eq!(listed(json!({"name": "gpus", "request": "one"})).unwrap().claim_resources, [expected]);
        assert_eq!(listed(json!({"name": "gpus"})).unwrap().claim_resources.len(), 2);
        assert_eq!(listed(json!({"name": "other"})), None);
    }
}
