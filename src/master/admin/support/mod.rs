//! The parts of a support bundle, served under `/raftsman/v1/support/`. They come from this master's local view and from
//! direct requests to hosts, so they need no quorum.

mod cluster_state;
mod operations;

pub use operations::SupportOperations;
