//! Dynamic Resource Allocation (`resource.k8s.io/v1`): ResourceClaim helpers shared by controllers, the scheduler and
//! nodes.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{DeviceRequestAllocationResult, ResourceClaim, ResourceClaimConsumerReference};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub const CLAIMS: &str = "resource.k8s.io/resourceclaims";
pub const TEMPLATES: &str = "resource.k8s.io/resourceclaimtemplates";
pub const CLASSES: &str = "resource.k8s.io/deviceclasses";
pub const SLICES: &str = "resource.k8s.io/resourceslices";

/// Protects a claim while it has devices, and marks it as allocated by the scheduler.
pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// On a claim generated from a template: the claim's name in the pod spec.
pub const POD_CLAIM_NAME_ANNOTATION: &str = "resource.kubernetes.io/pod-claim-name";
/// On a namespace whose claims may request devices that are in use by others.
pub const ADMIN_ACCESS_LABEL: &str = "resource.kubernetes.io/admin-access";

/// Index of pods by their claims, as `NAMESPACE/NAME`.
pub const POD_CLAIM_INDEX: &str = "pod-device-claim";
/// Index of pods by their claim templates, as `NAMESPACE/NAME`.
pub const POD_TEMPLATE_INDEX: &str = "pod-device-template";

pub const MAX_DEVICES_PER_CLAIM: usize = 32;
pub const MAX_CONSUMERS_PER_CLAIM: usize = 256;

/// The claim or template to which an entry of `spec.resourceClaims` refers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClaimSource {
    /// An existing claim, referenced by name.
    Named(String),
    /// A claim generated from a template. The pod must be its owner.
    Generated(String),
    /// A template from which no claim has been generated yet.
    Template(String),
}

impl ClaimSource {
    /// The claim's name, if there is one yet.
    pub fn claim(&self) -> Option<&str> {
        match self {
            Self::Named(name) | Self::Generated(name) => Some(name),
            Self::Template(_) => None,
        }
    }
}

/// A pod's claims, each with its name in the pod spec. Skips entries whose status says that no claim is needed.
pub fn pod_claims(pod: &Pod) -> impl Iterator<Item = (&str, ClaimSource)> {
    let entries = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
    entries.filter_map(|entry| {
        let mut generated = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
        let source = match (&entry.resource_claim_name, generated.find(|generated| generated.name == entry.name)) {
            (Some(name), _) => ClaimSource::Named(name.clone()),
            (None, Some(generated)) => ClaimSource::Generated(generated.resource_claim_name.clone()?),
            (None, None) => ClaimSource::Template(entry.resource_claim_template_name.clone()?),
        };
        Some((entry.name.as_str(), source))
    })
}

/// A pod's entries in [`POD_CLAIM_INDEX`] and [`POD_TEMPLATE_INDEX`].
pub fn index(pod: &Value) -> Vec<(&'static str, String)> {
    let entries = pod.list("spec.resourceClaims").iter().chain(pod.list("status.resourceClaimStatuses"));
    let fields = [(POD_CLAIM_INDEX, "resourceClaimName"), (POD_TEMPLATE_INDEX, "resourceClaimTemplateName")];
    let named = entries.flat_map(|entry| fields.map(|(index, field)| (index, entry.text(field))));
    let named = named.filter(|(_, name)| !name.is_empty());
    let mut all: Vec<_> = named.map(|(index, name)| (index, format!("{}/{name}", meta::namespace(pod)))).collect();
    all.sort();
    all.dedup();
    all
}

/// The claim's `status.reservedFor`.
pub fn consumers(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

/// Whether the pod with this UID may use the claim.
pub fn is_reserved_for(claim: &ResourceClaim, pod: &str) -> bool {
    consumers(claim).iter().any(|consumer| consumer.uid == pod)
}

/// The claim's consumers plus the given pod.
pub fn consumers_with_pod(claim: &ResourceClaim, name: &str, uid: &str) -> Vec<ResourceClaimConsumerReference> {
    let resource = "pods".to_owned();
    let name = name.to_owned();
    let uid = uid.to_owned();
    let pod = ResourceClaimConsumerReference { api_group: None, resource, name, uid };
    consumers(claim).iter().cloned().chain([pod]).collect()
}

/// Whether the claim has an allocation, which may contain no devices.
pub fn is_allocated(claim: &ResourceClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| status.allocation.is_some())
}

/// Whether the claim has the [`FINALIZER`].
pub fn is_protected(claim: &ResourceClaim) -> bool {
    claim.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER)
}

/// The devices allocated to a claim.
pub fn results(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    let allocation = claim.status.as_ref().and_then(|status| status.allocation.as_ref());
    allocation.and_then(|allocation| allocation.devices.as_ref()?.results.as_deref()).unwrap_or_default()
}

/// `DRIVER/POOL/DEVICE`. Unambiguous, because only a pool name may contain a slash.
pub fn id(driver: &str, pool: &str, device: &str) -> String {
    format!("{driver}/{pool}/{device}")
}

/// The [`id`]s of the exclusively allocated devices. Admin access does not consume a device.
pub fn exclusive_ids(results: &[DeviceRequestAllocationResult]) -> impl Iterator<Item = String> {
    let taken = results.iter().filter(|result| result.admin_access != Some(true));
    taken.map(|result| id(&result.driver, &result.pool, &result.device))
}
