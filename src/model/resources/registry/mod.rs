//! Registry of served kinds. Adding a built-in kind takes one line here.

use crate::kind::{Kind, KindInfo, Strategy, Typed};
use crate::kinds;
use crate::openapi::Descriptions;
use raftsman_apimachinery::schema::{Definitions, Shape};
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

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

/// The currently served kinds: the built-in ones plus those added by CRDs.
#[derive(Clone)]
pub struct Kinds {
    all: Vec<Arc<dyn Strategy>>,
    /// Indexes into `all` by group, version and plural.
    resources: HashMap<[&'static str; 3], usize>,
    /// By group, version and kind.
    kinds: HashMap<[&'static str; 3], usize>,
    /// By group and plural: the storage version.
    stored: HashMap<[&'static str; 2], usize>,
}

impl Kinds {
    pub fn built_in() -> &'static Self {
        static BUILT_IN: LazyLock<Kinds> = LazyLock::new(|| Kinds::new(built_in_strategies()));
        &BUILT_IN
    }

    fn new(all: Vec<Arc<dyn Strategy>>) -> Self {
        let mut resources = HashMap::new();
        let mut kinds = HashMap::new();
        let mut stored = HashMap::new();

        for (index, kind) in all.iter().enumerate() {
            let info = kind.info();
            resources.entry([info.group, info.version, info.plural]).or_insert(index);
            kinds.entry([info.group, info.version, info.kind]).or_insert(index);
            if kind.is_stored() {
                stored.entry([info.group, info.plural]).or_insert(index);
            }
        }

        Self { all, resources, kinds, stored }
    }

    /// Returns a copy with more kinds. On a name conflict, the earlier kind wins.
    pub fn with(&self, extra: impl IntoIterator<Item = Arc<dyn Strategy>>) -> Self {
        Self::new(self.all.iter().cloned().chain(extra).collect())
    }

    pub fn all(&self) -> &[Arc<dyn Strategy>] {
        &self.all
    }

    /// The kind at `/apis/GROUP/VERSION/…/PLURAL` (`group` is empty for core).
    pub fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<dyn Strategy>> {
        let indexes: &HashMap<[&str; 3], usize> = &self.resources;
        self.all.get(*indexes.get(&[group, version, plural])?)
    }

    /// The kind that an object names by `apiVersion` and `kind`.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<dyn Strategy>> {
        let indexes: &HashMap<[&str; 3], usize> = &self.kinds;
        self.all.get(*indexes.get(&[group, version, kind])?)
    }

    /// The storage version of a resource.
    pub fn stored(&self, group: &str, plural: &str) -> Option<&Arc<dyn Strategy>> {
        let indexes: &HashMap<[&str; 2], usize> = &self.stored;
        self.all.get(*indexes.get(&[group, plural])?)
    }

    /// Resolves user input such as `deploy`, `deployment`, `Deployments`, `deployments.apps` or `deployments.v1.apps`.
    pub fn by_name_or_short(&self, text: &str) -> Option<&Arc<dyn Strategy>> {
        let text = text.to_ascii_lowercase();
        let (name, group) = text.split_once('.').map_or((text.as_str(), None), |(name, group)| (name, Some(group)));
        self.all.iter().find(|strategy| {
            let info = strategy.info();
            let name_matches = info.plural == name
                || info.singular == name
                || info.short_names.contains(&name)
                || info.kind.eq_ignore_ascii_case(name);
            let versioned = format!("{}.{}", info.version, info.group);
            name_matches && group.is_none_or(|group| group == info.group || group == versioned.trim_end_matches('.'))
        })
    }
}

/// Every built-in kind.
pub fn all() -> &'static [Arc<dyn Strategy>] {
    Kinds::built_in().all()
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
