//! The label that makes a namespace a tenant of a shared cluster.
//!
//! The label on the stored Namespace is the only source: a cluster-wide default takes effect by setting it.

use raftsman_apimachinery::quantity::Quantity;

/// The Namespace label.
pub const LABEL: &str = "raftsman.io/tenant";

/// Whether a namespace with this value of [`LABEL`] is a tenant. Only `false` opts out, so a mistyped value fails closed.
pub fn is_tenant(label_value: Option<&str>) -> bool {
    label_value.is_some_and(|value| value != "false")
}

/// The Namespace label that replaces a tenant's default share of the store.
pub const STORE_QUOTA_LABEL: &str = "raftsman.io/store-quota";

/// The bytes that a value of [`STORE_QUOTA_LABEL`] stands for. `None` unless it is a size of at least 1 MiB.
pub fn parse_store_quota(label_value: &str) -> Option<u64> {
    let quantity: Quantity = label_value.parse().ok()?;
    u64::try_from(quantity.value()).ok().filter(|bytes| *bytes >= 1 << 20)
}
