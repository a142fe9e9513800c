//! Deletion propagation: what happens to the dependents of a deleted object.

/// `propagationPolicy` of a delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents are garbage collected after the owner is gone.
    Background,
    /// The owner waits for the dependents that block its deletion.
    Foreground,
    /// Dependents lose their owner reference and are kept.
    Orphan,
}
