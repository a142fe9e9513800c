//! `raftsman pki`.

mod admin;
mod ca;
mod command;
mod kubeconfig;
mod renew;
mod revoke;
mod startup;
mod token_keys;

pub(crate) use admin::client_certificate;
pub use command::{PkiCommand, run};
pub use revoke::revoke_node;
pub use startup::check_host;
