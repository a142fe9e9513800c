//! The labels of a tenant's Namespace, and the quota and limits that are created with them.

use super::{acts_for_cluster, forbidden, has_cluster_wide_access, read_all};
use crate::admission::{AdmissionContext, quota};
use crate::write::{Effects, reservation};
use raftsman_api::tenant::{self, LABEL, STORE_QUOTA_LABEL};
use raftsman_api::volumes::LOCAL_PATH;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::{At, ensure};
use raftsman_resources::quota::claims_of_class;
use raftsman_state::{Key, Resource, View};
use serde_json::{Value, json};

/// The name of the default ResourceQuota and LimitRange.
const DEFAULTS_NAME: &str = "tenant";
const SYSTEM_NAMESPACES: [&str; 5] = ["default", "kube-system", "kube-public", "kube-node-lease", "raftsman-gateway"];
/// A role within a namespace can allow updates of the Namespace itself. It must not lift the restrictions.
const PROTECTED_LABELS: [&str; 4] =
    [LABEL, STORE_QUOTA_LABEL, "pod-security.kubernetes.io/enforce", "pod-security.kubernetes.io/enforce-version"];
/// Assigns host names of the gateway to a namespace.
const HOSTS_ANNOTATION: &str = "raftsman.io/hosts";

fn is_tenant(namespace: &Value) -> bool {
    tenant::is_tenant(meta::label(namespace, LABEL))
}

/// Whether this write creates a namespace that the cluster's default makes a tenant.
fn default_applies(review: &AdmissionContext<'_>) -> bool {
    let has_own_prefix = ["metadata.name", "metadata.generateName"]
        .iter()
        .any(|field| review.object.text(field).starts_with("raftsman-"));
    let is_system =
        SYSTEM_NAMESPACES.contains(&meta::name(review.object)) || has_own_prefix && acts_for_cluster(review);

    review.config.tenants_by_default && review.old.is_none() && !is_system
}

/// Labels a new namespace. An update that omits the label keeps it, because the author's manifest never had it.
pub(super) fn apply_default(review: &mut AdmissionContext<'_>) {
    let value = if default_applies(review) { Some("true") } else { review.old.and_then(|old| meta::label(old, LABEL)) };

    if let Some(value) = value
        && let Some(labels) = ensure(review.object, "metadata.labels")
    {
        labels.entry(LABEL).or_insert_with(|| value.into());
    }
}

pub(super) fn check_labels(review: &AdmissionContext<'_>) -> Result<(), Status> {
    let previous = |key: &str| match review.old {
        Some(old) => meta::label(old, key),
        None => (key == LABEL && default_applies(review)).then_some("true"),
    };
    let is_changed = |key: &str| previous(key) != meta::label(review.object, key);

    if let Some(size) = meta::label(review.object, STORE_QUOTA_LABEL)
        && is_changed(STORE_QUOTA_LABEL)
        && tenant::parse_store_quota(size).is_none()
    {
        let field = format!("metadata.labels[{STORE_QUOTA_LABEL}]");
        let cause = Cause::invalid(field, size, "must be a size of at least 1Mi, such as 128Mi");
        return Err(Status::invalid("", "Namespace", &review.target.name, vec![cause]));
    }

    let previous_hosts = review.old.and_then(|old| meta::annotation(old, HOSTS_ANNOTATION));
    let changed_hosts =
        (previous_hosts != meta::annotation(review.object, HOSTS_ANNOTATION)).then_some(HOSTS_ANNOTATION);

    if tenant::is_tenant(previous(LABEL))
        && let Some(key) = PROTECTED_LABELS.into_iter().find(|key| is_changed(key)).or(changed_hosts)
        && !has_cluster_wide_access(review)
    {
        return Err(forbidden(review, &format!("only a user who may update all namespaces may set a tenant's {key}")));
    }
    Ok(())
}

/// Adds the default quota and limits to the transaction that makes a namespace a tenant, so that no write comes between.
pub(super) fn provision(review: &AdmissionContext<'_>, effects: &mut Effects) -> Result<(), Status> {
    let namespace = review.target.name.as_str();
    if !is_tenant(review.object) || review.old.is_some_and(is_tenant) || meta::is_deleting(review.object) {
        return Ok(());
    }
    if namespace != "default" && SYSTEM_NAMESPACES.contains(&namespace) {
        return Err(forbidden(review, "the cluster depends on this namespace, so it cannot be a tenant"));
    }

    for (plural, kind, spec) in [
        ("resourcequotas", "ResourceQuota", default_quota(review.context.view)),
        ("limitranges", "LimitRange", default_limits()),
    ] {
        if review.context.view.get(&Key::new(&Resource::from(plural), namespace, DEFAULTS_NAME)).is_some() {
            continue;
        }

        let metadata = json!({ "name": DEFAULTS_NAME, "namespace": namespace });
        let object = json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec });
        let (compare, op) = reservation(&object, review.context.request_time)?;
        effects.compares.push(compare);
        effects.ops.push(op);
    }

    // Writes that were planned before the label fail on the marker, and are admitted again.
    effects.ops.push(quota::touch_marker(namespace));
    Ok(())
}

fn default_quota(view: &View) -> Value {
    let mut hard = json!({
        "pods": "50",
        "count/pods": "200",
        "requests.cpu": "4",
        "limits.memory": "8Gi",
        "limits.ephemeral-storage": "50Gi",
        "persistentvolumeclaims": "20",
        "requests.storage": "100Gi",
        "services": "50",
        "services.nodeports": "10",
        "services.loadbalancers": "2",
        "count/ingresses.networking.k8s.io": "100",
        "count/networkpolicies.networking.k8s.io": "50",
    });

    // A directory has no size limit, and keeps its files when its pod is evicted.
    let classes = read_all(view, "storage.k8s.io/storageclasses", None);
    let unlimited = classes.iter().filter(|class| class.text("provisioner") == LOCAL_PATH);
    for class in unlimited {
        hard[claims_of_class(meta::name(class))] = "0".into();
    }

    json!({ "hard": hard })
}

/// A limit of zero means no limit and would cost no quota, hence the minimum.
fn default_limits() -> Value {
    json!({ "limits": [{
        "type": "Container",
        "min": { "memory": "4Mi", "ephemeral-storage": "1Mi" },
        "default": { "memory": "512Mi", "ephemeral-storage": "1Gi" },
        "defaultRequest": { "cpu": "50m", "memory": "64Mi", "ephemeral-storage": "16Mi" },
    }] })
}
