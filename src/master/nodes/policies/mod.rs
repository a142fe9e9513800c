//! Incremental index of the addresses of NetworkPolicy peers and of the nodes that need them. Performs no I/O.
//!
//! A node receives the policies of its pods' namespaces, orphans included, and the addresses of each pod selection that
//! they reference. Addresses are sent in chunks, so a change to one pod costs each affected node one small chunk.
//! All masters give policies and chunks the same names, so a node that switches masters has nothing to change.

mod addresses;
mod facts;
mod follow;
mod index;
mod selection;
mod selector_index;
mod tenant;
mod translate;
mod update;

pub use follow::Policies;
pub use update::{PolicyUpdate, PolicyUpdates};

#[cfg(test)]
mod tests;
