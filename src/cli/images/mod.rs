//! `raftsman image` for a remote cluster: talks to every node directly, with the admin certificate.

mod nodes;
mod table;

pub use nodes::{NodeImageClients, NodeResult};
pub use table::{NodeImage, table};
