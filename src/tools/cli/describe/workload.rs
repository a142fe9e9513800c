//! Describer for ReplicationControllers and the kinds in `apps`.

use crate::describe::page::{Page, items, value_text};
use crate::describe::pod::template;
use serde_json::Value;

pub(super) fn describe(page: &mut Page, object: &Value) {
    let spec = &object["spec"];
    let status = &object["status"];
    page.field("Selector", crate::pods::selector_of(object).unwrap_or_default());

    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let desired = number(&spec["replicas"]);
    let current = number(&status["replicas"]);
    let ready = number(&status["readyReplicas"]);
    let available = number(&status["availableReplicas"]);
    match status["updatedReplicas"].as_u64() {
        Some(updated) => page.field(
            "Replicas",
            format!("{desired} desired | {updated} updated | {current} total | {available} available | {ready} ready"),
        ),
        None => page.field("Replicas", format!("{current} current / {desired} desired, {ready} ready")),
    }

    page.optional_field("Strategy", &spec["strategy"]["type"]);
    page.optional_field("Update Strategy", &spec["updateStrategy"]["type"]);
    page.optional_field("Partition", &spec["updateStrategy"]["rollingUpdate"]["partition"]);
    if spec["strategy"]["rollingUpdate"].is_object() {
        let rolling = &spec["strategy"]["rollingUpdate"];
        page.field(
            "Rolling Update",
            format!(
                "{} max unavailable, {} max surge",
                value_text(&rolling["maxUnavailable"]),
                value_text(&rolling["maxSurge"])
            ),
        );
    }

    template(page, &spec["template"]);
    page.conditions(object);
}

/// Writes a Deployment's ReplicaSets, newest first. Older revisions are rollback targets.
pub(super) fn revisions(page: &mut Page, deployment: &Value, sets: &Value) {
    let is_owned = |set: &&Value| {
        items(&set["metadata"]["ownerReferences"]).any(|owner| owner["uid"] == deployment["metadata"]["uid"])
    };
    let revision = |set: &Value| {
        let revision = set["metadata"]["annotations"]["deployment.kubernetes.io/revision"].as_str();
        revision.and_then(|text| text.parse::<u64>().ok()).unwrap_or(0)
    };

    let mut sets: Vec<&Value> = items(&sets["items"]).filter(is_owned).collect();
    sets.sort_by_key(|set| std::cmp::Reverse(revision(set)));

    let mut rows = vec![["Name", "Revision", "Desired", "Ready"].map(str::to_owned).to_vec()];
    for set in sets {
        let number = |value: &Value| value.as_u64().unwrap_or(0).to_string();
        let desired = number(&set["spec"]["replicas"]);
        let ready = number(&set["status"]["readyReplicas"]);
        rows.push(vec![value_text(&set["metadata"]["name"]), revision(set).to_string(), desired, ready]);
    }

    page.section("ReplicaSets", |page| page.table(&rows));
}
