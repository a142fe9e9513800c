//! A tenant's pod may outrank ordinary pods, and so preempt them, only within a quota for its priority class.

use super::read_all;
use crate::admission::AdmissionContext;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_resources::pod_security::extract_pod;
use raftsman_resources::quota::{default_priority, names_priority_class};
use serde_json::Value;

pub(super) const CLASSES: &str = "scheduling.k8s.io/priorityclasses";

#[derive(Debug, thiserror::Error)]
#[error(
    "priorityClassName: {0:?} outranks other namespaces' pods; ask an administrator for a ResourceQuota whose scopeSelector names it"
)]
pub(super) struct ClassNotGranted(String);

pub(super) fn check(review: &AdmissionContext<'_>) -> Result<(), ClassNotGranted> {
    let name = class_name(review, &*review.object);
    if name.is_empty() || review.old.is_some_and(|old| class_name(review, old) == name) {
        return Ok(());
    }

    let classes = read_all(review.context.view, CLASSES, None);
    let priority = classes.iter().find(|class| meta::name(class) == name).and_then(|class| class.int("value"));
    if priority.is_none_or(|priority| priority <= default_priority(&classes)) {
        return Ok(());
    }

    let quotas = read_all(review.context.view, "resourcequotas", Some(review.target.namespace.as_str()));
    if !quotas.iter().any(|quota| names_priority_class(quota, name)) {
        return Err(ClassNotGranted(name.to_owned()));
    }
    Ok(())
}

fn class_name<'a>(review: &AdmissionContext<'_>, object: &'a Value) -> &'a str {
    let info = review.target.info();
    extract_pod(info.group, info.plural, object).map_or("", |pod| pod.text("spec.priorityClassName"))
}
