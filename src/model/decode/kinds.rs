//! The types that can be decoded.

use crate::level::Level;
use crate::{FromJson, FromValue, text, value};
use k8s_openapi::api::*;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;
use raftsman_apimachinery::status::Cause;
use serde_json::Value;

// `inline(never)` keeps the compiler from moving these one-line functions, and the code they call, into other crates.
macro_rules! impl_from_value {
    ($($group:ident::$version:ident::{$($kind:ident),*};)*) => {$($(
        impl FromValue for $group::$version::$kind {
            #[inline(never)]
            fn from_value(object: &Value) -> Result<Self, Vec<Cause>> {
                value::deserialize(object)
            }

            #[inline(never)]
            fn from_value_without_spec(object: &Value) -> Result<Self, Vec<Cause>> {
                value::deserialize_at(object, Level::ObjectWithoutSpec)
            }
        }
    )*)*};
}

macro_rules! impl_from_json {
    ($($group:ident::$version:ident::{$($kind:ident),*};)*) => {$($(
        impl FromJson for $group::$version::$kind {
            #[inline(never)]
            fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
                text::deserialize(json)
            }
        }
    )*)*};
}

// Every kind in the registry, for validation, and the pod specs of federated workloads.
impl_from_value! {
    admissionregistration::v1::{MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, MutatingWebhookConfiguration};
    admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, ValidatingWebhookConfiguration};
    apiextensions::v1::{CustomResourceDefinition};
    apiregistration::v1::{APIService};
    apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
    autoscaling::v1::{HorizontalPodAutoscaler};
    autoscaling::v2::{HorizontalPodAutoscaler};
    batch::v1::{CronJob, Job};
    certificates::v1::{CertificateSigningRequest};
    certificates::v1beta1::{ClusterTrustBundle, PodCertificateRequest};
    coordination::v1::{Lease};
    core::v1::{ConfigMap, Endpoints, Event, LimitRange, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
    core::v1::{PodSpec, PodTemplate, ReplicationController, ResourceQuota, Secret, Service, ServiceAccount};
    discovery::v1::{EndpointSlice};
    events::v1::{Event};
    flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};
    networking::v1::{IPAddress, Ingress, IngressClass, NetworkPolicy, ServiceCIDR};
    node::v1::{RuntimeClass};
    policy::v1::{PodDisruptionBudget};
    rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
    resource::v1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice};
    scheduling::v1::{PriorityClass};
    storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment, VolumeAttributesClass};
}

// The types that are read from stored objects.
impl_from_json! {
    apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
    autoscaling::v2::{HorizontalPodAutoscaler};
    batch::v1::{CronJob, Job};
    coordination::v1::{Lease};
    core::v1::{ConfigMap, Container, Endpoints, Event, LimitRange, Namespace, Node, PersistentVolume, PersistentVolumeClaim};
    core::v1::{Pod, ReplicationController, ResourceQuota, Service, ServiceAccount};
    discovery::v1::{EndpointSlice};
    networking::v1::{Ingress, IngressClass, NetworkPolicy, ServiceCIDR};
    policy::v1::{PodDisruptionBudget};
    rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
    resource::v1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice};
    storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
}
