//! API groups that other servers serve: an APIService names the service behind a group and version, and requests are passed on to it in
//! the name of who sent them.

mod ask;
mod available;
mod discovery;
mod pass;
mod purge;
mod service;

pub use ask::read_group;
pub use available::answering;
pub use purge::purge_namespace;
pub(crate) use service::ApiService;

use crate::kept::Kept;
use parking_lot::Mutex;
use raftsman_state::View;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

const RESOURCE: &str = "apiregistration.k8s.io/apiservices";

/// What other servers serve.
pub(crate) struct Aggregated {
    services: Kept<ApiService>,
    /// What each of them has said that it serves, and when.
    discovered: Mutex<HashMap<String, (Instant, Arc<Value>)>>,
}

impl Default for Aggregated {
    fn default() -> Self {
        Self { services: Kept::of(RESOURCE), discovered: Mutex::default() }
    }
}

impl Aggregated {
    /// All, in the order of their names.
    pub(crate) fn all(&self, view: &View) -> Arc<Vec<ApiService>> {
        self.services.get(view, ApiService::read)
    }

    /// Who serves a group and version; `None`: this server does, or nobody.
    pub(crate) fn find(&self, view: &View, group: &str, version: &str) -> Option<ApiService> {
        self.all(view).iter().find(|one| one.group == group && one.version == version).cloned()
    }
}
