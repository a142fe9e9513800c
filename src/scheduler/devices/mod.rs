//! Devices for the claims of pods (Dynamic Resource Allocation): what drivers offer and what is taken of it, the search for devices
//! that fit on a node, and the writes that give them.
//!
//! No device is given twice. The scheduler is the only one to allocate, and it makes one plan at a time. Each allocation is one
//! write that is refused unless the claim is as it was seen and the leadership still lasts; its devices count as taken from the
//! decision until the claim has changed, so also while nobody knows what became of the write. The pod is bound after it.

mod allocator;
mod claims;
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
pub use claims::is_being_made;
pub use inventory::Inventory;
pub use writes::{Step, give_up, reserve};

/// The rule's name.
pub const RULE: &str = "DynamicResources";
