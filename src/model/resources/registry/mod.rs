//! Registry of served kinds. Adding a built-in kind takes one line here.

mod served;

pub use served::{Kinds, all};

use crate::kind::{Kind, KindInfo, Strategy, Typed};
use crate::kinds;
use crate::openapi::Descriptions;
use raftsman_apimachinery::schema::{Definitions, Shape};
use serde_json::{Map, Value};
use std::sync::Arc;

macro_rules! registry {
    ($($kind:ty,)*) => {
        fn built_in_strategies() -> Vec<Arc<dyn Strategy>> {
            vec![$(Arc::new(Typed::<$kind>::NEW)),*]
        }

        /// JSON schemas of the served types by upstream definition name, used for their descriptions. Not cached,
        /// because they are large.
        pub(crate) fn json_schemas() -> Map<String, Value> {
            let mut all = Descriptions::default();
            $(
                all.add::<<$kind as Kind>::Object>();
            )*
            all.schemas()
        }
    };
}

registry! {
    kinds::Namespace,
    kinds::ConfigMap,
    kinds::Secret,
    kinds::ServiceAccount,
    kinds::Pod,
    kinds::PodTemplate,
    kinds::Node,
    kinds::Event,
    kinds::EventsEvent,
    kinds::Service,
    kinds::Endpoints,
    kinds::ReplicationController,
    kinds::ReplicaSet,
    kinds::Deployment,
    kinds::StatefulSet,
    kinds::DaemonSet,
    kinds::ControllerRevision,
    kinds::EndpointSlice,
    kinds::Lease,
    kinds::IpAddress,
    kinds::PriorityClass,
    kinds::Job,
    kinds::CronJob,
    kinds::PodDisruptionBudget,
    kinds::HorizontalPodAutoscaler,
    kinds::HorizontalPodAutoscalerV1,
    kinds::PersistentVolumeClaim,
    kinds::PersistentVolume,
    kinds::StorageClass,
    kinds::Role,
    kinds::ClusterRole,
    kinds::RoleBinding,
    kinds::ClusterRoleBinding,
    kinds::CustomResourceDefinition,
    kinds::ResourceQuota,
    kinds::LimitRange,
    kinds::ValidatingWebhookConfiguration,
    kinds::MutatingWebhookConfiguration,
    kinds::ValidatingAdmissionPolicy,
    kinds::ValidatingAdmissionPolicyBinding,
    kinds::MutatingAdmissionPolicy,
    kinds::MutatingAdmissionPolicyBinding,
    kinds::Ingress,
    kinds::IngressClass,
    kinds::NetworkPolicy,
    kinds::ServiceCidr,
    kinds::RuntimeClass,
    kinds::ApiService,
    kinds::CertificateSigningRequest,
    kinds::ClusterTrustBundle,
    kinds::PodCertificateRequest,
    kinds::CsiDriver,
    kinds::CsiNode,
    kinds::CsiStorageCapacity,
    kinds::VolumeAttachment,
    kinds::VolumeAttributesClass,
    kinds::FlowSchema,
    kinds::PriorityLevelConfiguration,
    kinds::DeviceClass,
    kinds::ResourceClaim,
    kinds::ResourceClaimTemplate,
    kinds::ResourceSlice,
}

/// The built-in kind at a path; see [`Kinds::by_resource`].
pub fn by_resource(group: &str, version: &str, plural: &str) -> Option<&'static Arc<dyn Strategy>> {
    Kinds::built_in().by_resource(group, version, plural)
}

/// The built-in kind that an object names; see [`Kinds::by_kind`].
pub fn by_kind(group: &str, version: &str, kind: &str) -> Option<&'static Arc<dyn Strategy>> {
    Kinds::built_in().by_kind(group, version, kind)
}

/// Resolves user input to a built-in kind; see [`Kinds::by_name_or_short`].
pub fn by_name_or_short(text: &str) -> Option<&'static Arc<dyn Strategy>> {
    Kinds::built_in().by_name_or_short(text)
}

/// The shapes of all built-in types.
pub fn definitions() -> &'static Definitions {
    Definitions::global()
}

/// The shape of a kind's objects.
pub fn shape(info: &KindInfo) -> &'static Shape {
    definitions().by_kind(info.group, info.version, info.kind).unwrap_or(&Shape::Any)
}

#[cfg(test)]
mod tests;
