//! Claims of devices (`resource.k8s.io/v1`) as controllers, the scheduler and nodes all read them.

use crate::meta;
use crate::value::At;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{DeviceRequestAllocationResult, ResourceClaim, ResourceClaimConsumerReference};
use serde_json::Value;

/// The resource of claims.
pub const CLAIMS: &str = "resource.k8s.io/resourceclaims";
/// That of their templates.
pub const TEMPLATES: &str = "resource.k8s.io/resourceclaimtemplates";
/// That of classes of devices.
pub const CLASSES: &str = "resource.k8s.io/deviceclasses";
/// That of what drivers offer.
pub const SLICES: &str = "resource.k8s.io/resourceslices";

/// Keeps a claim while it has devices, and says that the scheduler gave them.
pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// On a claim made of a template: what its pod calls it.
pub const POD_CLAIM_NAME: &str = "resource.kubernetes.io/pod-claim-name";
/// On a namespace whose claims may ask for devices that others use.
pub const ADMIN_ACCESS: &str = "resource.kubernetes.io/admin-access";

/// Index of pods by their claims, as `NAMESPACE/NAME`.
pub const POD_CLAIM: &str = "pod-device-claim";
/// Index of pods by their templates of claims, likewise.
pub const POD_TEMPLATE: &str = "pod-device-template";

/// Devices that one claim has at most.
pub const DEVICES_MOST: usize = 32;
/// Pods that share one claim at most.
pub const USERS_MOST: usize = 256;

/// Where an entry of `spec.resourceClaims` leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// To a claim that somebody has made.
    Named(String),
    /// To a claim that was made for the pod of a template: the pod must be its owner.
    Own(String),
    /// To a template of which no claim was made yet.
    Template(String),
}

impl Source {
    /// The claim's name, if there is one yet.
    pub fn claim(&self) -> Option<&str> {
        match self {
            Self::Named(name) | Self::Own(name) => Some(name),
            Self::Template(_) => None,
        }
    }
}

/// The claims of a pod, each with what the pod calls it. One for which its status says that none is needed is left out.
pub fn of_pod(pod: &Pod) -> impl Iterator<Item = (&str, Source)> {
    let entries = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
    entries.filter_map(|entry| {
        let mut made = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
        let source = match (&entry.resource_claim_name, made.find(|made| made.name == entry.name)) {
            (Some(name), _) => Source::Named(name.clone()),
            (None, Some(made)) => Source::Own(made.resource_claim_name.clone()?),
            (None, None) => Source::Template(entry.resource_claim_template_name.clone()?),
        };
        Some((entry.name.as_str(), source))
    })
}

/// A pod's entries in [`POD_CLAIM`] and [`POD_TEMPLATE`].
pub fn index(pod: &Value) -> Vec<(&'static str, String)> {
    let entries = pod.list("spec.resourceClaims").iter().chain(pod.list("status.resourceClaimStatuses"));
    let fields = [(POD_CLAIM, "resourceClaimName"), (POD_TEMPLATE, "resourceClaimTemplateName")];
    let named = entries.flat_map(|entry| fields.map(|(index, field)| (index, entry.text(field))));
    let named = named.filter(|(_, name)| !name.is_empty());
    let mut all: Vec<_> = named.map(|(index, name)| (index, format!("{}/{name}", meta::namespace(pod)))).collect();
    all.sort();
    all.dedup();
    all
}

/// Who may use a claim.
pub fn users(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

/// The pod with this uid may use the claim.
pub fn is_reserved_for(claim: &ResourceClaim, pod: &str) -> bool {
    users(claim).iter().any(|user| user.uid == pod)
}

/// The claim's users, and a pod.
pub fn users_and(claim: &ResourceClaim, name: &str, uid: &str) -> Vec<ResourceClaimConsumerReference> {
    let (resource, name, uid) = ("pods".to_owned(), name.to_owned(), uid.to_owned());
    let pod = ResourceClaimConsumerReference { api_group: None, resource, name, uid };
    users(claim).iter().cloned().chain([pod]).collect()
}

/// The claim has been given its devices, which may be none.
pub fn is_allocated(claim: &ResourceClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| status.allocation.is_some())
}

/// The claim has the [`FINALIZER`].
pub fn is_protected(claim: &ResourceClaim) -> bool {
    claim.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER)
}

/// The devices that a claim has.
pub fn results(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    let allocation = claim.status.as_ref().and_then(|status| status.allocation.as_ref());
    allocation.and_then(|allocation| allocation.devices.as_ref()?.results.as_deref()).unwrap_or_default()
}

/// `DRIVER/POOL/DEVICE`. Only a pool's name may hold a slash, so no two devices are written alike.
pub fn id(driver: &str, pool: &str, device: &str) -> String {
    format!("{driver}/{pool}/{device}")
}

/// The [`id`]s of those among some devices that nobody else may get: admin access takes nothing away.
pub fn exclusive(results: &[DeviceRequestAllocationResult]) -> impl Iterator<Item = String> {
    let taken = results.iter().filter(|result| result.admin_access != Some(true));
    taken.map(|result| id(&result.driver, &result.pool, &result.device))
}

/// Domain and name of an attribute or a capacity: one without a domain is its driver's.
pub fn qualified<'a>(name: &'a str, driver: &'a str) -> (&'a str, &'a str) {
    name.split_once('/').unwrap_or((driver, name))
}
