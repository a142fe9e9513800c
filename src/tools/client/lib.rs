//! The API client behind the commands: kubeconfig handling, a connection that fails over between masters, and output
//! formats.

pub mod connect;
pub mod custom_columns;
pub mod duration_flags;
pub mod faults;
pub mod json;
pub mod kubeconfig;
pub mod member;
pub mod output;
pub mod quorum;
pub mod version;
