//! API aggregation (upstream's kube-aggregator): an APIService names the Service behind a group and version, and
//! requests are proxied to it on behalf of their user.

mod available;
mod client;
mod discovery;
mod priority;
mod proxy;
mod purge;
mod service;

pub use available::check_api_services;
pub use client::read_group;
pub use priority::local_group_priority;
pub(crate) use proxy::RequestHead;
pub use purge::purge_namespace;
pub(crate) use service::ApiService;

use crate::derived::{ByName, Derived};
use crate::usage;
use parking_lot::Mutex;
use raftsman_state::View;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

const RESOURCE: &str = "apiregistration.k8s.io/apiservices";

/// The registered APIServices and their discovery documents.
pub(crate) struct Aggregator {
    services: Derived<ByName<ApiService>>,
    /// The cached discovery document of each APIService, with the time it was fetched.
    discovered: Mutex<HashMap<String, (Instant, Arc<Value>)>>,
}

impl Default for Aggregator {
    fn default() -> Self {
        let services = Derived::by_name(RESOURCE, |object, json| {
            ApiService::parse(object, json).filter(|service| service.is_available || service.group != usage::GROUP)
        });

        Self { services, discovered: Mutex::default() }
    }
}

impl Aggregator {
    /// All aggregated APIServices, sorted by name. One for the built-in metrics API counts only while it is available.
    pub(crate) fn all(&self, view: &View) -> Arc<ByName<ApiService>> {
        self.services.at(view)
    }

    /// The APIService for a group and version; `None` if it is served locally or not at all.
    pub(crate) fn find(&self, view: &View, group: &str, version: &str) -> Option<ApiService> {
        let services = self.all(view);
        if services.is_empty() {
            return None;
        }

        // A request's version may contain a dot, so the name alone is ambiguous.
        services.get(&format!("{version}.{group}")).filter(|service| service.group == group).cloned()
    }
}
