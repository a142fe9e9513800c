//! Finds a Service that would hide the clients' addresses from this proxy.

use crate::plan::cache::{NamespacedName, ObjectCache, Settings};
use k8s_openapi::api::core::v1::Service;
use std::collections::BTreeMap;

/// A Service that may send external traffic to this proxy with a node's address as the source.
///
/// The proxy does not know its pods' labels. So any Service in their namespace counts, unless its selector contradicts that of
/// the proxy's own Service.
pub(super) fn hiding_service<'a>(cache: &'a ObjectCache, settings: &Settings) -> Option<&'a NamespacedName> {
    let own = settings.service.as_ref().filter(|_| !settings.behind_proxy)?;

    let own_selector = cache.services.get(own).and_then(|service| selector(service));
    let contradicts = |(key, value): (&String, &String)| {
        own_selector.and_then(|selector| selector.get(key)).is_some_and(|own_value| own_value != value)
    };
    let may_select_proxy = |service: &Service| !selector(service).into_iter().flatten().any(contradicts);

    cache
        .services
        .in_namespace(&own.namespace)
        .find(|(_, service)| masquerades(service) && may_select_proxy(service))
        .map(|(name, _)| name)
}

fn selector(service: &Service) -> Option<&BTreeMap<String, String>> {
    service.spec.as_ref()?.selector.as_ref()
}

fn masquerades(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.external_traffic_policy.as_deref()) == Some("Cluster")
}
