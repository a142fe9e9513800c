//! Federation: membership, Services and placement across clusters.
//!
//! All state is in custom resources, whose CRDs only `federation init` and `join` install. A member's leader mirrors
//! objects between its own store and the hub. Everything else is a controller that plans from its own cluster's view, so
//! a member runs on without the hub.
//!
//! ```text
//! member, NAMESPACE                       hub
//! Work          <- spec, status ->        Work          in member_namespace(NAME)
//! ClusterReport ------------------>       ClusterReport in member_namespace(NAME)
//!                                           | validated
//! PeerReport    <------------------       PeerReport    in SHARED_NAMESPACE
//! ```
//!
//! The mirror never deletes an object because it is absent. Removal is an explicit `spec.withdrawn: true`.

pub mod membership;
pub mod model;
pub mod network;
pub mod placement;
pub mod services;
