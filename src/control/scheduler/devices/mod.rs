//! Dynamic Resource Allocation (DRA): the device inventory, the search for devices on a node, and the writes to
//! ResourceClaims.
//!
//! No device is allocated twice. Only the scheduler allocates, and it builds one plan at a time. Each allocation is one
//! write that fails if the claim has changed or leadership was lost. Its devices count as allocated from the decision
//! until the claim changes, and so also while the write's outcome is unknown. The pod is bound after that write.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/dynamic-resource-allocation/structured/internal/stable/allocator_stable.go`.

mod allocator;
mod claims;
mod error;
mod inventory;
mod pool;
mod request;
mod result;
mod search;
mod selectors;
#[cfg(test)]
mod tests;
mod writes;

pub use allocator::Allocator;
pub use claims::awaits_generated_claims;
pub use inventory::Inventory;
pub use writes::{ClaimWrites, deallocate_stale, reserve};

pub const PLUGIN_NAME: &str = "DynamicResources";
