//! The documents of one API group, joined from the serialized entries of its resources.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/discovery/version.go`.

use super::openapi::{CustomV3, Fragments};
use super::resource::{self, DiscoveryEntry};
use bytes::Bytes;
use raftsman_resources::crd::CustomKind;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A served version of a CRD, with its parts of the documents.
pub(super) struct PublishedKind {
    /// May be of another revision of the CRD with the same digest.
    pub kind: Arc<CustomKind>,
    pub crd_digest: [u8; 32],
    pub fragments: Fragments,
    discovery: DiscoveryEntry,
}

impl PublishedKind {
    pub(super) fn new(kind: &Arc<CustomKind>, crd_digest: [u8; 32]) -> Self {
        Self {
            kind: kind.clone(),
            crd_digest,
            fragments: Fragments::new(),
            discovery: DiscoveryEntry::of_kind(&**kind),
        }
    }
}

pub(crate) struct Group {
    pub versions: BTreeMap<&'static str, GroupVersion>,
}

pub(crate) struct GroupVersion {
    /// The `APIResourceList`, as JSON.
    pub resource_list: Bytes,
    /// The `APIVersionDiscovery` for aggregated discovery, as JSON.
    pub aggregated: String,
    /// `None` if it has only built-in resources.
    pub(super) custom_v3: Option<CustomV3>,
}

impl Group {
    /// The group's built-in resources and the custom ones. `None` if there are neither: clients do not cache a
    /// discovery document with an empty group.
    pub(super) fn new(name: &str, custom: &[&Arc<PublishedKind>]) -> Option<Self> {
        let built_in = resource::built_in().iter().filter(|entry| entry.group == name);

        let mut by_version: BTreeMap<&'static str, Vec<&DiscoveryEntry>> = BTreeMap::new();
        for entry in built_in.chain(custom.iter().map(|kind| &kind.discovery)) {
            by_version.entry(entry.version).or_default().push(entry);
        }

        let versions: BTreeMap<_, _> = by_version
            .into_iter()
            .map(|(version, entries)| (version, GroupVersion::new(name, version, entries, custom)))
            .collect();
        (!versions.is_empty()).then_some(Self { versions })
    }
}

impl GroupVersion {
    fn new(group: &str, version: &str, mut entries: Vec<&DiscoveryEntry>, custom: &[&Arc<PublishedKind>]) -> Self {
        let own_kinds = custom.iter().filter(|kind| kind.discovery.version == version).copied().cloned();
        let custom_v3 = CustomV3::new(group, version, own_kinds.collect());

        // `kubectl get all` prints kinds in this order.
        entries.sort_by_key(|entry| entry.plural);

        let legacy = entries.iter().map(|entry| entry.legacy.as_str()).collect::<Vec<_>>().join(",");
        let aggregated = entries.iter().map(|entry| entry.aggregated.as_str()).collect::<Vec<_>>().join(",");

        let group_version =
            Value::from(if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") });
        let version = Value::from(version);
        let resource_list = format!(
            r#"{{"apiVersion":"v1","groupVersion":{group_version},"kind":"APIResourceList","resources":[{legacy}]}}"#
        );

        Self {
            resource_list: resource_list.into(),
            aggregated: format!(r#"{{"freshness":"Current","resources":[{aggregated}],"version":{version}}}"#),
            custom_v3,
        }
    }
}
