//! Add-ons: the manifests below `DATA_DIR/manifests`, applied and pruned by the leader.
//!
//! The masters' directories may differ, so none of them is the desired state. Every master publishes the *changes* to
//! its own directory to a replicated catalog, and the leader applies the catalog. A change of leader therefore changes
//! nothing.
//!
//! ```text
//! every master: directory -> merge (pure) -> publisher -> catalog
//! the leader:   catalog -> plan (pure) -> applier -> objects, inventory
//! ```

mod applier;
mod catalog;
mod directory;
mod inventory;
mod merge;
mod plan;
mod publisher;
mod records;
#[cfg(test)]
mod tests;

pub use applier::AddonApplier;
pub use publisher::AddonPublisher;
