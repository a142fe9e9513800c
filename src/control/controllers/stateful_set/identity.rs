//! The identity of a StatefulSet pod: name, hostname, labels and claims.
//!
//! Mirrors Kubernetes' `pkg/controller/statefulset/stateful_set_utils.go`.

use super::SyncContext;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodTemplateSpec, Volume};
use raftsman_api::workloads::REVISION_HASH;
use raftsman_reconciler::pods;
use raftsman_state::Object;
use serde_json::{Value, json};

/// Label: the pod's own name, so that a Service can choose one.
pub(super) const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
/// Label: the ordinal (KEP-4017).
pub(super) const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// The highest ordinal that a set can have.
const MAX_ORDINAL: i64 = i32::MAX as i64 * 2;

/// The set's name and the ordinal in a pod's name.
pub(super) fn split(name: &str) -> Option<(&str, i64)> {
    let (parent, digits) = name.rsplit_once('-')?;
    let plain = digits == "0" || (!digits.starts_with('0') && digits.bytes().all(|byte| byte.is_ascii_digit()));
    let ordinal = digits.parse().ok().filter(|ordinal| plain && !parent.is_empty() && *ordinal <= MAX_ORDINAL)?;
    Some((parent, ordinal))
}

pub(super) fn pod_name(ctx: &SyncContext<'_>, ordinal: i64) -> String {
    format!("{}-{ordinal}", ctx.subject.name())
}

/// The name of an ordinal's claim of a template.
pub(super) fn claim_name(ctx: &SyncContext<'_>, template: &PersistentVolumeClaim, ordinal: i64) -> String {
    format!("{}-{}-{ordinal}", template.metadata.name.as_deref().unwrap_or(""), ctx.subject.name())
}

/// Builds the pod of an ordinal from a revision's template.
pub(super) fn pod(ctx: &SyncContext<'_>, template: &PodTemplateSpec, revision: &str, ordinal: i64) -> Option<Value> {
    let name = pod_name(ctx, ordinal);
    let mut pod = pods::from_template(template, &ctx.subject, &name, format!("{}-", ctx.subject.name()));

    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(POD_NAME.to_owned(), name.clone());
    labels.insert(POD_INDEX.to_owned(), ordinal.to_string());
    labels.insert(REVISION_HASH.to_owned(), revision.to_owned());

    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name);
    spec.subdomain = ctx.spec.service_name.clone().filter(|service| !service.is_empty());

    let claims: Vec<Volume> =
        ctx.spec.volume_claim_templates.iter().flatten().map(|template| volume(ctx, template, ordinal)).collect();
    if !claims.is_empty() {
        let template_volumes = spec.volumes.take().unwrap_or_default();
        let others = template_volumes.into_iter().filter(|volume| claims.iter().all(|claim| claim.name != volume.name));
        spec.volumes = Some(claims.iter().cloned().chain(others).collect());
    }

    serde_json::to_value(&pod).ok()
}

fn volume(ctx: &SyncContext<'_>, template: &PersistentVolumeClaim, ordinal: i64) -> Volume {
    Volume {
        name: template.metadata.name.clone().unwrap_or_default(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: claim_name(ctx, template, ordinal),
            read_only: Some(false),
        }),
        ..Volume::default()
    }
}

/// The patch that gives an adopted pod the labels of its identity, if it lacks them.
pub(super) fn missing_labels(ctx: &SyncContext<'_>, pod: &Object, ordinal: i64) -> Option<Value> {
    let name = pod_name(ctx, ordinal);
    let has = |key: &str, value: &str| pod.meta.label(key) == Some(value);
    let index = ordinal.to_string();
    let complete = has(POD_NAME, &name) && has(POD_INDEX, &index);
    (!complete).then(|| json!({ "metadata": { "labels": { POD_NAME: name, POD_INDEX: index } } }))
}

#[cfg(test)]
mod tests {
    use super::split;

    #[test]
    fn only_plain_ordinals() {
        for (name, expected) in [
            ("web-0", Some(("web", 0))),
            ("my-web-12", Some(("my-web", 12))),
            ("web-01", None),
            ("web-", None),
            ("web-x1", None),
            ("-1", None),
            ("web", None),
            ("web--1", Some(("web-", 1))),
            ("web-99999999999", None),
        ] {
            assert_eq!(split(name), expected, "{name}");
        }
    }
}
