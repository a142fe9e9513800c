//! `raftsman pki`.

mod command;
mod revoke;
mod startup;

pub use command::{PkiCommand, run};
pub use revoke::revoke_node;
pub use startup::check_host;
