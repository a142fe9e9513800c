//! Applies defaults to an object with a pod spec, without changing the parts of a spec that are stored with other defaults.
//!
//! Controllers compare and hash templates. A changed default would therefore roll out a workload whose manifest is applied
//! again. Worse, a ReplicaSet that got a default which its Deployment lacks would not match it, and the controller would create
//! one after another.
//!
//! *Earlier* defaults are those that only release 0.1 applied, and *new* defaults those that the stored spec lacks.

use super::stored_controller;
use crate::write::decode::canonical;
use crate::write::{Caller, Target};
use raftsman_apimachinery::value::{At as _, at_mut};
use raftsman_resources::kind::Subresource;
use raftsman_resources::kinds::pod;
use raftsman_state::View;
use raftsman_state::level::{RELEASE_0_2, cluster_level};
use serde_json::Value;
use std::borrow::Cow;

fn spec_path(target: &Target) -> Option<&'static str> {
    match (target.info().group, target.info().plural) {
        ("", "pods") => Some("spec"),
        ("", "podtemplates") => Some("template.spec"),
        ("batch", "cronjobs") => Some("spec.jobTemplate.spec.template.spec"),
        ("", "replicationcontrollers")
        | ("batch", "jobs")
        | ("apps", "daemonsets" | "deployments" | "replicasets" | "statefulsets") => Some("spec.template.spec"),
        _ => None,
    }
}

/// The defaulting steps of one create or update. For a kind without a pod spec, they are just the kind's defaults.
pub(in crate::write) struct SpecDefaults<'a> {
    target: &'a Target,
    /// `None` if the write cannot change a pod spec.
    path: Option<&'static str>,
    /// The old object, or the Deployment of a ReplicaSet that its controller creates.
    stored: Option<Cow<'a, Value>>,
    /// An older leader may still create ReplicaSets, and would give them a `hostPort`.
    needs_host_ports: bool,
    /// A new object may derive from a custom resource that relies on the default `maxSkew`.
    needs_max_skews: bool,
}

impl<'a> SpecDefaults<'a> {
    pub fn new(view: &View, caller: &Caller, target: &'a Target, object: &Value, old: Option<&'a Value>) -> Self {
        let path = spec_path(target).filter(|_| target.subresource != Some(Subresource::Status));
        let mut defaults =
            Self { target, path, stored: old.map(Cow::Borrowed), needs_host_ports: false, needs_max_skews: false };
        let Some(spec) = path.map(|path| object.at(path)) else { return defaults };

        // Mutating admission may still set `hostNetwork`. A pod gets its host ports in any case.
        defaults.needs_host_ports = !target.is_core("pods") && cluster_level(view) < RELEASE_0_2;
        if old.is_some() {
            return defaults;
        }

        defaults.needs_max_skews =
            spec.has("topologySpreadConstraints") && (!caller.is_client || stored_controller(view, object).is_some());
        if !caller.is_client && target.info().plural == "replicasets" {
            defaults.stored = stored_deployment(view, object).map(Cow::Owned);
        }

        defaults
    }

    /// Applies the kind's defaults.
    pub fn apply(&self, object: &mut Value) {
        self.add_earlier_defaults(object);
        self.target.kind.default(object);
        self.remove_new_defaults(object);
    }

    /// Repeats the steps for what mutating admission has added and defaulted, and drops the fields of disabled features.
    pub fn apply_after_admission(&self, object: &mut Value) {
        let Some(path) = self.path else { return };

        self.add_earlier_defaults(object);
        if let Some(spec) = at_mut(object, path) {
            pod::drop_disabled_fields(spec, self.stored_spec());
        }
        self.remove_new_defaults(object);
    }

    fn stored_spec(&self) -> &Value {
        self.stored.as_deref().zip(self.path).map_or(&Value::Null, |(stored, path)| stored.at(path))
    }

    /// Adds the defaults that only release 0.1 had, to those parts of the spec which then equal the stored ones.
    fn add_earlier_defaults(&self, object: &mut Value) {
        let Some(spec) = self.path.and_then(|path| at_mut(object, path)) else { return };

        if self.needs_host_ports {
            pod::default_host_ports(spec);
        }
        if self.needs_max_skews {
            pod::default_max_skews(spec);
        }

        let stored = self.stored_spec();
        if stored.is_null() || spec == stored {
            return;
        }

        let mut earlier = spec.clone();
        pod::add_earlier_defaults(&mut earlier);
        if earlier == *spec {
            return;
        }

        // Compare with the current defaults on both sides, so that only the client's changes differ.
        let mut defaulted_stored = stored.clone();
        pod::default_spec(&mut defaulted_stored);
        pod::default_spec(&mut earlier);
        replace_where_equal(spec, &earlier, &defaulted_stored, &earlier);
    }

    /// Restores those parts of the stored spec that differ from the new one only by defaults.
    fn remove_new_defaults(&self, object: &mut Value) {
        let (Some(path), Some(stored)) = (self.path, self.stored.as_deref()) else { return };
        let Some(spec) = at_mut(object, path).filter(|spec| *spec != stored.at(path)) else { return };

        let mut defaulted = stored.clone();
        self.target.kind.default(&mut defaulted);
        if defaulted.at(path) != stored.at(path) {
            let new_spec = spec.clone();
            replace_where_equal(spec, &new_spec, defaulted.at(path), stored.at(path));
        }
    }
}

fn stored_deployment(view: &View, replica_set: &Value) -> Option<Value> {
    let controller = stored_controller(view, replica_set)?;
    let target = Target::named("apps", "v1", "deployments", controller.key.namespace(), controller.key.name())?;

    if target.key() == controller.key { canonical(&target, controller).ok() } else { None }
}

/// Walks the four values in parallel. Where `left` equals `right`, copies the object or list at that path from
/// `replacement` into `value`. A scalar is never replaced on its own.
fn replace_where_equal(value: &mut Value, left: &Value, right: &Value, replacement: &Value) {
    if !replacement.is_object() && !replacement.is_array() {
        return;
    }
    if left == right {
        value.clone_from(replacement);
        return;
    }

    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                replace_where_equal(field, &left[name], &right[name], &replacement[name]);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                replace_where_equal(item, &left[index], &right[index], &replacement[index]);
            }
        }
        _ => {}
    }
}
