//! The Work kind: one object for one member.

use crate::membership::WORKS;
use crate::model::member_namespace;
use jiff::Timestamp;
use raftsman_apimachinery::time;
use raftsman_state::{Key, Object, Resource, View};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;

/// With the digest, the name must fit in a label value.
const NAME_PREFIX_CHARS: usize = 40;
const NAME_DIGEST_CHARS: usize = 20;
/// In `status.counts`: the copy's `spec.replicas`.
pub(super) const DESIRED_COUNT: &str = "desiredReplicas";
/// In `status.counts`: the `maxReplicas` of the copy's autoscaler, if it has one.
pub(super) const MAX_COUNT: &str = "maxReplicas";
/// In `status.counts`: 1 for a PersistentVolumeClaim that is bound, or a Service that has its load balancer.
pub(super) const BOUND_COUNT: &str = "bound";

/// A Work without `spec.manifest`, which most plans do not need and which would double the memory of a cached one.
#[derive(Debug, Deserialize)]
pub(super) struct Work {
    pub spec: WorkSpec,
    #[serde(default)]
    pub status: WorkStatus,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct WorkSpec {
    pub source: Source,
    pub template_uid: String,
    pub generation: i64,
    pub policy_namespace: String,
    pub policy_generation: i64,
    /// See [`super::template::scope`].
    pub scope: String,
    pub target_namespace: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// The objects that the pod template references, as `RESOURCE/NAME`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<String>,
    /// The Works that have this one as a dependency.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub required_by: Vec<String>,
    /// See [`super::template::revision`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// The rollout of a newer revision has not reached this cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// See [`super::rebalance::handovers`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handover: Option<u32>,
    /// An autoscaled copy is scaled up to `replicas`, because it replaces another cluster's.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub takes_over: bool,
    pub withdrawn: bool,
    /// The hub has had no report on this object from the member.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub initial: bool,
    /// The version with which the Work was created, if it has changed while `initial`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_version: Option<String>,
    /// A [`Version`].
    pub version: String,
}

/// Identifies and orders the specs of a Work. Written as `DIGEST-MILLISECONDS`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Version<'a> {
    /// Covers the manifest and the spec, except `initial` and `first_version`.
    pub digest: &'a str,
    /// The hub's time of writing. Unlike a generation, it does not go back when the hub is restored.
    pub issued_at: i64,
}

impl<'a> Version<'a> {
    pub fn parse(text: &'a str) -> Self {
        let (digest, issued_at) = text.split_once('-').unwrap_or((text, ""));
        Self { digest, issued_at: issued_at.parse().unwrap_or(0) }
    }

    /// The version that follows this one, even if the clock has gone back.
    pub fn next(self, digest: &str, now: Timestamp) -> String {
        format!("{digest}-{}", now.as_millisecond().max(self.issued_at.saturating_add(1)))
    }
}

/// The template on the hub.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Source {
    pub resource: String,
    pub namespace: String,
    pub name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct WorkStatus {
    pub observed_version: String,
    pub state: State,
    pub message: String,
    /// The object has existed in this cluster.
    pub created: bool,
    /// The object has a condition of type `Ready`.
    pub has_ready_condition: bool,
    pub counts: BTreeMap<String, u32>,
    /// The revision that the times refer to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// The last revision that was ready. Empty while the copy is scaled to zero.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ready_revision: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unready_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub correction_time: Option<String>,
    /// A local change that is still in effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drift: Option<String>,
}

impl WorkStatus {
    pub fn ready_since(&self) -> Option<Timestamp> {
        time::parse(self.ready_time.as_deref()?)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    #[default]
    Progressing,
    Ready,
    Failed,
    Removed,
}

impl Source {
    pub fn of(key: &Key) -> Self {
        Self { resource: key.resource.to_string(), namespace: key.namespace().to_owned(), name: key.name().to_owned() }
    }

    pub fn key(&self) -> Key {
        Key::new(&Resource::from(self.resource.as_str()), &self.namespace, &self.name)
    }
}

impl Work {
    pub fn parse(object: &Object) -> Option<Arc<Self>> {
        object.typed(|json| serde_json::from_slice::<Self>(json)).ok()
    }

    /// On the hub: a member's Work.
    pub fn get(view: &View, cluster: &str, name: &str) -> Option<Arc<Self>> {
        Self::parse(view.get(&work_key(cluster, name))?)
    }

    /// `None` until the member has reported on the current spec.
    pub fn state(&self) -> Option<State> {
        (self.status.observed_version == self.spec.version).then_some(self.status.state)
    }

    pub fn version(&self) -> Version<'_> {
        Version::parse(&self.spec.version)
    }

    pub fn is_ready(&self) -> bool {
        self.state() == Some(State::Ready)
    }

    pub fn issued_at(&self) -> Timestamp {
        Timestamp::from_millisecond(self.version().issued_at).unwrap_or(Timestamp::UNIX_EPOCH)
    }

    /// Whether the current revision has been ready in this cluster.
    pub fn has_run_revision(&self) -> bool {
        !self.spec.revision.is_empty() && self.status.ready_revision == self.spec.revision
    }

    /// Whether an earlier revision has been ready in this cluster, but not the current one.
    pub fn is_updating(&self) -> bool {
        !self.status.ready_revision.is_empty() && !self.has_run_revision()
    }

    /// Since when the current revision lacks ready replicas.
    pub fn unready_since(&self) -> Option<Timestamp> {
        time::parse(self.status.unready_time.as_deref()?).filter(|_| self.status.revision == self.spec.revision)
    }

    /// The copy's `spec.replicas`; the assigned number until the member reports it.
    pub fn desired_replicas(&self) -> u32 {
        self.status.counts.get(DESIRED_COUNT).copied().or(self.spec.replicas).unwrap_or(0)
    }

    /// The cluster's name with the member's message, safe to show in a terminal.
    pub fn describe(&self, cluster: &str) -> String {
        if self.state().is_none() || self.status.message.is_empty() {
            return cluster.to_owned();
        }

        format!("{cluster}: {}", self.status.message.replace(char::is_control, " "))
    }

    pub fn has_pods(&self) -> bool {
        self.count("replicas") > 0 || self.count("terminatingReplicas") > 0
    }

    pub fn count(&self, name: &str) -> u32 {
        self.status.counts.get(name).copied().unwrap_or(0)
    }
}

pub(super) fn work_key(cluster: &str, name: &str) -> Key {
    Key::new(&WORKS, &member_namespace(cluster), name)
}

/// The name of a template's Work, which is the same for every member.
pub(super) fn work_name(template: &Key) -> String {
    let readable = format!("{}-{}", template.resource.plural(), template.name());
    let sanitize = |c: char| if c.is_ascii_lowercase() || c.is_ascii_digit() { c } else { '-' };
    let prefix: String = readable.chars().map(sanitize).take(NAME_PREFIX_CHARS).collect();
    format!("{prefix}-{}", digest(&template.to_string(), NAME_DIGEST_CHARS))
}

/// The first hexadecimal digits of a SHA-256 digest.
pub(super) fn digest(text: &str, digits: usize) -> String {
    let mut hex: String = Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect();
    hex.truncate(digits);
    hex
}

#[cfg(test)]
mod tests {
    /// The names of stored Works depend on it.
    #[test]
    fn digest_is_lowercase_hexadecimal_with_leading_zeros() {
        assert_eq!(super::digest("abc", 12), "ba7816bf8f01");
    }
}
