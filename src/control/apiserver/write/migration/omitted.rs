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

/// Restores the defaults of release 0.1 that an update of a migrated workload omits. Call it before the kind's defaults.
pub(in crate::write) fn keep_stored_defaults(view: &View, request: WriteRequest<'_>, object: &mut Value, old: &Value) {
    let WriteRequest { target, options, .. } = request;
    let Some(template_path) = template::path(target.info()) else { return };
    if target.subresource == Some(Subresource::Status) || view.get(&workload_key(meta::uid(old))).is_none() {
        return;
    }

    // Claim templates are immutable, so the stored status could never be corrected.
    for (claim, stored) in list_mut(object, CLAIM_TEMPLATES).iter_mut().zip(old.list(CLAIM_TEMPLATES)) {
        if has_default_status(stored) {
            copy(claim, stored, "status");
        }
    }

    let path = format!("{template_path}.spec");
    let mut spec = object.at(&path).clone();
    restore_omitted(&mut spec, old.at(&path));
    if spec == *object.at(&path) {
        return;
    }

    let mut restored = object.clone();
    set(&mut restored, &path, spec);
    target.kind.default(&mut restored);
    pod::drop_disabled_fields(target.info(), &mut restored, old);

    if restored.at(&path) == old.at(&path) {
        copy(object, old, &path);
        options.warnings.add(format!(
            "{path}: the stored hostPort, imagePullPolicy or maxSkew is kept although it was omitted, so that nothing rolls \
             out; to remove it, change another field of the pod spec too"
        ));
    }
}

/// Lists are paired by position: if their order differs, the spec has another change anyway.
fn restore_omitted(spec: &mut Value, stored_spec: &Value) {
    for list in CONTAINER_LISTS {
        for (container, stored) in list_mut(spec, list).iter_mut().zip(stored_spec.list(list)) {
            if has_default_pull_policy(stored) {
                restore(container, stored, "imagePullPolicy");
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
