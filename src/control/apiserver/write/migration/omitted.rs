//! Lets a migrated workload be replaced with the manifest from which release 0.1 created it.
//!
//! That release stored a `hostPort` on the host's network, a `maxSkew`, a pull policy that ignored the tag beside a digest, and
//! its own status for a claim template. Patches and applies leave these alone, but a replace would remove them, and roll the
//! workload out. The migration cannot remove them beforehand: a create owns its defaults in `managedFields` as it owns what it
//! sent, and if the manifest did set the value, its next apply would be the one to roll out.
//!
//! So the stored values stay for as long as their omission is a pod spec's only change. A replace with any other change drops them.

use super::workload_key;
use crate::write::request::WriteRequest;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, copy, list_mut, set, set_default};
use raftsman_resources::kind::Subresource;
use raftsman_resources::kinds::{pod, template};
use raftsman_state::View;
use serde_json::{Value, json};

const CONTAINER_LISTS: [&str; 2] = ["initContainers", "containers"];
const CONSTRAINTS: &str = "topologySpreadConstraints";
const CLAIM_TEMPLATES: &str = "spec.volumeClaimTemplates";

/// Whether a stored workload has a value that may be a default of release 0.1.
pub(super) fn may_apply(workload: &Value, spec: &Value) -> bool {
    let is_affected = |container: &Value| {
        has_default_pull_policy(container)
            || container.list("ports").iter().any(|port| has_default_host_port(spec, port))
    };

    CONTAINER_LISTS.iter().flat_map(|list| spec.list(list)).any(is_affected)
        || spec.list(CONSTRAINTS).iter().any(has_default_max_skew)
        || workload.list(CLAIM_TEMPLATES).iter().any(has_default_status)
}

/// An update of a migrated workload, which may omit defaults of release 0.1.
pub(in crate::write) struct StoredDefaults<'a> {
    request: WriteRequest<'a>,
    old: &'a Value,
    spec_path: String,
    /// The containers that were sent without a pull policy. After the kind's defaults, they can no longer be told from others.
    without_pull_policy: Vec<String>,
}

impl<'a> StoredDefaults<'a> {
    /// `None` for any other update. Call it before the kind's defaults.
    pub fn of(view: &View, request: WriteRequest<'a>, sent: &Value, old: &'a Value) -> Option<Self> {
        let target = request.target;
        let template_path = template::path(target.info())?;
        if target.subresource == Some(Subresource::Status) || view.get(&workload_key(meta::uid(old))).is_none() {
            return None;
        }

        let spec_path = format!("{template_path}.spec");
        let containers = CONTAINER_LISTS.iter().flat_map(|list| sent.at(&spec_path).list(list));
        let without_pull_policy = containers
            .filter(|container| container.text("imagePullPolicy").is_empty())
            .map(|container| container.text("name").to_owned())
            .collect();

        Some(Self { request, old, spec_path, without_pull_policy })
    }

    /// Restores the omitted values, if their omission is the pod spec's only change.
    pub fn keep(&self, object: &mut Value) {
        let WriteRequest { target, options, .. } = self.request;
        let old = self.old;
        let path = &self.spec_path;

        // Claim templates are immutable, so the stored status could never be corrected.
        for (claim, stored) in list_mut(object, CLAIM_TEMPLATES).iter_mut().zip(old.list(CLAIM_TEMPLATES)) {
            if has_default_status(stored) {
                copy(claim, stored, "status");
            }
        }

        let mut spec = object.at(path).clone();
        restore_omitted(&mut spec, old.at(path), &self.without_pull_policy);
        if spec == *object.at(path) {
            return;
        }

        let mut restored = object.clone();
        set(&mut restored, path, spec);
        target.kind.default(&mut restored);
        pod::drop_disabled_fields(target.info(), &mut restored, old);

        if restored.at(path) == old.at(path) {
            copy(object, old, path);
            options.warnings.add(format!(
                "{path}: the stored hostPort, imagePullPolicy or maxSkew is kept although it was omitted, so that nothing \
                 rolls out; to remove it, change another field of the pod spec too"
            ));
        }
    }
}

/// Lists are paired by position: if their order differs, the spec has another change anyway.
fn restore_omitted(spec: &mut Value, stored_spec: &Value, without_pull_policy: &[String]) {
    for list in CONTAINER_LISTS {
        for (container, stored) in list_mut(spec, list).iter_mut().zip(stored_spec.list(list)) {
            if has_default_pull_policy(stored) && without_pull_policy.iter().any(|name| name == stored.text("name")) {
                copy(container, stored, "imagePullPolicy");
            }

            for (port, stored) in list_mut(container, "ports").iter_mut().zip(stored.list("ports")) {
                if has_default_host_port(stored_spec, stored) {
                    restore(port, stored, "hostPort");
                }
            }
        }
    }

    for (constraint, stored) in list_mut(spec, CONSTRAINTS).iter_mut().zip(stored_spec.list(CONSTRAINTS)) {
        if has_default_max_skew(stored) {
            restore(constraint, stored, "maxSkew");
        }
    }
}

fn restore(value: &mut Value, stored: &Value, field: &str) {
    set_default(value, field, stored.at(field).clone());
}

fn has_default_host_port(spec: &Value, port: &Value) -> bool {
    spec.flag("hostNetwork") && port.has("hostPort") && port.at("hostPort") == port.at("containerPort")
}

/// The two defaults differ for `latest` with a digest, and for malformed references, which no pod runs.
fn has_default_pull_policy(container: &Value) -> bool {
    container.text("image").contains(":latest@") && container.text("imagePullPolicy") == "IfNotPresent"
}

fn has_default_max_skew(constraint: &Value) -> bool {
    constraint.int("maxSkew") == Some(1)
}

fn has_default_status(claim_template: &Value) -> bool {
    *claim_template.at("status") == json!({ "phase": "Pending" })
}
