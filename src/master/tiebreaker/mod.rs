//! Behaviour specific to a tiebreaker outside the store: it sends nodes to other masters, and keeps its memory small.

mod memory;
mod redirect;

pub use memory::release_unused_code;
pub use redirect::NodeRedirects;
