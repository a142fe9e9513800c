//! Copies the labels and annotations of a Gateway's `spec.infrastructure` to its Service.
//!
//! The Service is in the proxy's namespace, where the Gateway's author has no rights, and any key may instruct some
//! controller. So only keys that the GatewayClass lists are copied.

use crate::plan::gateway_api::{Gateway, GatewayClass};
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// On a GatewayClass: the keys to copy, comma-separated. A trailing `*` matches any suffix.
const ALLOWED_KEYS_ANNOTATION: &str = "raftsman.io/gateway-infrastructure-keys";
/// On a Gateway's Service: the copied keys as `labels/KEY` and `annotations/KEY`, so that they can be removed again.
const COPIED_KEYS_ANNOTATION: &str = "raftsman.io/gateway-copied-keys";
/// Keys in these domains and their subdomains are never copied.
const RESERVED_DOMAINS: [&str; 3] = ["raftsman.io", "kubernetes.io", "k8s.io"];

/// Values by metadata field (`labels` or `annotations`) and key.
#[derive(Debug, Default)]
pub struct CopiedMetadata(BTreeMap<(&'static str, String), String>);

/// Whether the key looks like a setting of some load balancer.
pub fn configures_load_balancer(key: &str) -> bool {
    let key = key.to_ascii_lowercase().replace('-', "");
    ["loadbalancer", "metallb", "lbipam"].iter().any(|word| key.contains(word))
}

fn is_reserved(key: &str) -> bool {
    let domain = key.split_once('/').map_or("", |(domain, _)| domain).to_ascii_lowercase();
    let is_within =
        |parent: &str| domain.strip_suffix(parent).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    configures_load_balancer(key) || (domain != "app.kubernetes.io" && RESERVED_DOMAINS.into_iter().any(is_within))
}

impl CopiedMetadata {
    pub fn new(class: &GatewayClass, gateway: &Gateway) -> Self {
        let allowed = class.metadata.annotations.as_ref().and_then(|all| all.get(ALLOWED_KEYS_ANNOTATION));
        let is_allowed = |key: &str| {
            let mut patterns = allowed.into_iter().flat_map(|list| list.split(',')).map(str::trim);
            patterns.any(|pattern| pattern.strip_suffix('*').map_or(pattern == key, |prefix| key.starts_with(prefix)))
        };

        let spec = &gateway.spec.infrastructure;
        let mut copied = BTreeMap::new();
        for (field, entries) in [("labels", &spec.labels), ("annotations", &spec.annotations)] {
            for (key, value) in entries {
                if is_allowed(key) && !is_reserved(key) {
                    copied.insert((field, key.clone()), value.clone());
                }
            }
        }

        Self(copied)
    }

    pub fn contains(&self, field: &'static str, key: &str) -> bool {
        self.0.contains_key(&(field, key.to_owned()))
    }

    /// Adds the entries to the `metadata` of a merge patch, with null for those that `current` must lose.
    pub fn add_to_patch(&self, metadata: &mut Value, current: Option<&Service>) {
        let before = current.and_then(|service| service.metadata.annotations.as_ref()?.get(COPIED_KEYS_ANNOTATION));
        for entry in before.into_iter().flat_map(|list| list.split(',')) {
            if let Some((field @ ("labels" | "annotations"), key)) = entry.split_once('/')
                && !is_reserved(key)
            {
                metadata[field][key] = Value::Null;
            }
        }

        let mut keys = Vec::new();
        for ((field, key), value) in &self.0 {
            metadata[*field][key] = json!(value);
            keys.push(format!("{field}/{key}"));
        }
        metadata["annotations"][COPIED_KEYS_ANNOTATION] = json!((!keys.is_empty()).then(|| keys.join(",")));
    }
}
