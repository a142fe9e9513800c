//! A benchmark member: the store, its peer port, and a client service.

mod kv;
mod serve;
mod settings;

pub(crate) use serve::serve;
pub(crate) use settings::{Peer, Settings};
