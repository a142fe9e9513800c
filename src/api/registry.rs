//! The list of served kinds: a new one is one line here.

use crate::kind::{Kind, KindInfo, Strategy, Typed};
use crate::kinds;
use crate::openapi::Descriptions;
use crate::schema::{Definitions, Shape};
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

macro_rules! registry {
    ($($kind:ty,)*) => {
        fn made() -> Vec<Arc<dyn Strategy>> {
            vec![$(Arc::new(Typed::<$kind>::NEW)),*]
        }

        /// JSON schemas of the served types by official definition name, for their descriptions. Made anew each time: they are large.
        pub(crate) fn described() -> Map<String, Value> {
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

/// The kinds that are served at one time: the built-in ones, and those that definitions in the cluster add.
#[derive(Clone)]
pub struct Kinds {
    all: Vec<Arc<dyn Strategy>>,
    /// Places in `all` by group, version and plural.
    resources: HashMap<[&'static str; 3], usize>,
    /// By group, version and kind.
    kinds: HashMap<[&'static str; 3], usize>,
    /// By group and plural: of several versions the one that is stored.
    stored: HashMap<[&'static str; 2], usize>,
}

impl Kinds {
    /// Those that every cluster has.
    pub fn built_in() -> &'static Self {
        static BUILT_IN: LazyLock<Kinds> = LazyLock::new(|| Kinds::of(made()));
        &BUILT_IN
    }

    fn of(all: Vec<Arc<dyn Strategy>>) -> Self {
        let (mut resources, mut kinds, mut stored) = (HashMap::new(), HashMap::new(), HashMap::new());
        for (place, kind) in all.iter().enumerate() {
            let info = kind.info();
            resources.entry([info.group, info.version, info.plural]).or_insert(place);
            kinds.entry([info.group, info.version, info.kind]).or_insert(place);
            if kind.is_stored() {
                stored.entry([info.group, info.plural]).or_insert(place);
            }
        }
        Self { all, resources, kinds, stored }
    }

    /// These and some more. Of two that have one name, the first is served.
    pub fn with(&self, more: impl IntoIterator<Item = Arc<dyn Strategy>>) -> Self {
        Self::of(self.all.iter().cloned().chain(more).collect())
    }

    /// Every one.
    pub fn all(&self) -> &[Arc<dyn Strategy>] {
        &self.all
    }

    /// The kind at `/apis/GROUP/VERSION/…/PLURAL` (`group` is empty for core).
    pub fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<dyn Strategy>> {
        let places: &HashMap<[&str; 3], usize> = &self.resources;
        self.all.get(*places.get(&[group, version, plural])?)
    }

    /// The kind that an object names by `apiVersion` and `kind`.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<dyn Strategy>> {
        let places: &HashMap<[&str; 3], usize> = &self.kinds;
        self.all.get(*places.get(&[group, version, kind])?)
    }

    /// The kind as which objects are stored under a group and plural.
    pub fn stored(&self, group: &str, plural: &str) -> Option<&Arc<dyn Strategy>> {
        let places: &HashMap<[&str; 2], usize> = &self.stored;
        self.all.get(*places.get(&[group, plural])?)
    }

    /// The kind that a person means by `deploy`, `deployment`, `Deployments`, `deployments.apps` or `deployments.v1.apps`.
    pub fn by_name_or_short(&self, text: &str) -> Option<&Arc<dyn Strategy>> {
        let text = text.to_ascii_lowercase();
        let (name, group) = text.split_once('.').map_or((text.as_str(), None), |(name, group)| (name, Some(group)));
        self.all.iter().find(|strategy| {
            let info = strategy.info();
            let named = info.plural == name
                || info.singular == name
                || info.short_names.contains(&name)
                || info.kind.eq_ignore_ascii_case(name);
            let versioned = format!("{}.{}", info.version, info.group);
            named && group.is_none_or(|group| group == info.group || group == versioned.trim_end_matches('.'))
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

/// The built-in kind that a person means; see [`Kinds::by_name_or_short`].
pub fn by_name_or_short(text: &str) -> Option<&'static Arc<dyn Strategy>> {
    Kinds::built_in().by_name_or_short(text)
}

/// The shapes of all built-in types.
pub fn definitions() -> &'static Definitions {
    Definitions::known()
}

/// The shape of a kind's objects.
pub fn shape(info: &KindInfo) -> &'static Shape {
    definitions().by_kind(info.group, info.version, info.kind).unwrap_or(&Shape::Any)
}
