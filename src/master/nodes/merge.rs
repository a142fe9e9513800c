//! Merges a node's reports into Pod and Node objects. Pure functions over JSON.

use raftsman_api::fencing;
use raftsman_api::pod::RESIZE_CONDITIONS;
use serde_json::{Map, Value, json};

/// The pod with the agent's status merged in; `None` if the report is for another pod of the same name.
///
/// Conditions are merged by type, and a terminal phase is final.
pub fn pod_status(pod: &Value, uid: &str, reported: &Value) -> Option<Value> {
    if pod["metadata"]["uid"] != uid {
        return None;
    }

    let mut merged = pod.clone();
    let old = &pod["status"];
    let mut status = reported.clone();
    if let Some(phase) = old["phase"].as_str().filter(|phase| raftsman_api::pod::is_terminal_phase(phase))
        && status["phase"] != phase
    {
        // Keep the reason recorded when the pod was terminated; the agent has not seen it yet.
        for kept in ["phase", "reason", "message"] {
            status[kept] = old[kept].clone();
        }
        if let Some(status) = status.as_object_mut() {
            status.retain(|_, value| !value.is_null());
        }
    }

    let mut all = conditions(&old["conditions"], &reported["conditions"]);
    let reports =
        |kind: &Value| reported["conditions"].as_array().into_iter().flatten().any(|item| item["type"] == *kind);
    if let Some(all) = all.as_array_mut() {
        // Resize conditions exist only while the node reports them.
        all.retain(|item| !RESIZE_CONDITIONS.iter().any(|kind| item["type"] == *kind) || reports(&item["type"]));
    }
    status["conditions"] = all;

    if status["nominatedNodeName"].is_null()
        && let Some(node) = old.get("nominatedNodeName")
    {
        status["nominatedNodeName"] = node.clone();
    }

    // The class is immutable. A node that computes another one must still be able to report.
    if let Some(class) = old.get("qosClass") {
        status["qosClass"] = class.clone();
    }
    // A controller writes these. They decide which ResourceClaims the node is sent.
    for kept in ["resourceClaimStatuses", "extendedResourceClaimStatus"] {
        raftsman_apimachinery::value::copy(&mut status, old, kept);
    }

    merged["status"] = status;
    Some(merged)
}

/// The pod with the leader's grant to run it under this fencing lease. A different lease always changes the object, so
/// that decisions made before the grant cannot be applied after it.
pub fn admitted(pod: &Value, lease: &str, now: jiff::Timestamp) -> Value {
    let mut admitted = pod.clone();
    let grant = json!([{
        "type": fencing::CONDITION, "status": "True", "reason": "Admitted",
        "message": format!("frozen if its node reaches neither a leader nor its witnesses for too long; admitted for {lease}"),
        "lastTransitionTime": raftsman_apimachinery::time::format_seconds(now),
    }]);
    admitted["status"]["conditions"] = conditions(&pod["status"]["conditions"], &grant);
    admitted
}

/// Merges conditions: reported types are replaced and others kept. `lastTransitionTime` changes only with `status`.
pub fn conditions(old: &Value, reported: &Value) -> Value {
    let empty = Vec::new();
    let old = old.as_array().unwrap_or(&empty);
    let reported = reported.as_array().unwrap_or(&empty);
    let same_type = |a: &Value, b: &Value| a["type"] == b["type"];

    let mut merged: Vec<Value> =
        old.iter().filter(|previous| !reported.iter().any(|current| same_type(previous, current))).cloned().collect();
    for current in reported {
        let mut current = current.clone();
        if let Some(previous) =
            old.iter().find(|previous| same_type(previous, &current) && previous["status"] == current["status"])
            && let Some(since) = previous.get("lastTransitionTime").filter(|since| !since.is_null())
        {
            current["lastTransitionTime"] = since.clone();
        }
        merged.push(current);
    }

    Value::Array(merged)
}

/// Adds to a node's report which failover rules apply. Its agent learns that from the stored Node, which it also has
/// after a boot without masters.
pub fn with_failover_rules(mut reported: Value, rules: fencing::Rules) -> Value {
    if rules == fencing::Rules::Current
        && let Some(annotations) = reported.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut)
    {
        annotations.insert(fencing::RULES_ANNOTATION.to_owned(), fencing::Rules::FIRST_LEVEL.to_string().into());
    }

    reported
}

/// Merges in the labels and annotations that the node's agent owns.
pub fn node_metadata(node: &Value, reported: &Value) -> Value {
    let mut merged = node.clone();
    if node["spec"]["providerID"].as_str().is_none_or(str::is_empty)
        && let Some(id) = reported["spec"]["providerID"].as_str()
    {
        merged["spec"]["providerID"] = id.into();
    }

    for field in ["labels", "annotations"] {
        let Some(own) = reported["metadata"][field].as_object() else { continue };
        let all = merged["metadata"][field].take();
        let mut all = match all {
            Value::Object(all) => all,
            _ => Map::new(),
        };
        all.extend(own.clone());
        // An annotation reported as empty is removed.
        all.retain(|key, value| *value != "" || field == "labels" || !own.contains_key(key));
        merged["metadata"][field] = Value::Object(all);
    }
    merged
}

/// Merges in the status that the node's agent reports.
pub fn node_status(node: &Value, reported: &Value) -> Value {
    let mut merged = node.clone();
    let mut status = reported.get("status").cloned().unwrap_or_else(|| json!({}));
    status["conditions"] = conditions(&node["status"]["conditions"], &reported["status"]["conditions"]);

    // Others advertise extended resources in `capacity`. As with a kubelet, `allocatable` follows it.
    for (name, amount) in node["status"]["capacity"].as_object().into_iter().flatten() {
        if name.contains('/') && status["capacity"][name].is_null() {
            status["capacity"][name] = amount.clone();
            status["allocatable"][name] = amount.clone();
        }
    }

    // A cloud controller manager adds addresses of other types.
    if let Some(addresses) = status.get_mut("addresses").and_then(Value::as_array_mut) {
        let stored = node["status"]["addresses"].as_array().into_iter().flatten();
        let added: Vec<Value> =
            stored.filter(|old| addresses.iter().all(|own| own["type"] != old["type"])).cloned().collect();
        addresses.extend(added);
    }

    if let Some(attached) = node["status"].get("volumesAttached") {
        status["volumesAttached"] = attached.clone();
    }

    merged["status"] = status;
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_keep_foreign_types_and_the_time_of_the_last_change() {
        let old = json!([
            {"type": "Ready", "status": "True", "lastTransitionTime": "then"},
            {"type": "DisruptionTarget", "status": "True"},
            {"type": "Initialized", "status": "False", "lastTransitionTime": "then"},
        ]);
        let now = json!([
            {"type": "Ready", "status": "True", "lastTransitionTime": "now"},
            {"type": "Initialized", "status": "True", "lastTransitionTime": "now"},
        ]);

        let expected = json!([
            {"type": "DisruptionTarget", "status": "True"},
            {"type": "Ready", "status": "True", "lastTransitionTime": "then"},
            {"type": "Initialized", "status": "True", "lastTransitionTime": "now"},
        ]);
        assert_eq!(conditions(&old, &now), expected);
    }

    #[test]
    fn resize_condition_is_removed_when_no_longer_reported() {
        let pod = json!({"metadata": {"uid": "a"}, "status": {"conditions": [
            {"type": "PodResizeInProgress", "status": "True"}, {"type": "DisruptionTarget", "status": "True"}]}});
        let kinds = |reported: Value| -> Vec<Value> {
            let merged = pod_status(&pod, "a", &json!({ "conditions": reported })).unwrap_or_default();
            merged["status"]["conditions"].as_array().into_iter().flatten().map(|item| item["type"].clone()).collect()
        };
        assert_eq!(kinds(json!([])), ["DisruptionTarget"]);
        let still = json!([{"type": "PodResizeInProgress", "status": "True"}]);
        assert_eq!(kinds(still), ["DisruptionTarget", "PodResizeInProgress"]);
    }

    #[test]
    fn annotation_reported_as_empty_is_removed() {
        let node = json!({"metadata": {"annotations": {"a": "1", "b": "", "c": "3"}}});
        let reported = json!({"metadata": {"annotations": {"a": "", "d": "4"}}});
        let expected = json!({"b": "", "c": "3", "d": "4"});
        assert_eq!(node_metadata(&node, &reported)["metadata"]["annotations"], expected);
    }

    #[test]
    fn keeps_extended_resources_advertised_by_others() {
        let node = json!({"status": {"capacity": {"cpu": "1", "example.org/gpu": "2", "old": "1"}}});
        let reported = json!({"status": {"capacity": {"cpu": "4"}}});
        assert_eq!(node_status(&node, &reported)["status"]["capacity"], json!({"cpu": "4", "example.org/gpu": "2"}));
    }

    #[test]
    fn allocatable_follows_the_capacity_that_others_advertise() {
        let node = json!({"status": {
            "capacity": {"x.io/added": "1", "x.io/changed": "2", "x.io/plugin": "4"},
            "allocatable": {"x.io/changed": "9", "x.io/removed": "9", "x.io/plugin": "4"},
        }});
        let reported = json!({"status": {"capacity": {"x.io/plugin": "4"}, "allocatable": {"x.io/plugin": "3"}}});
        let expected = json!({"x.io/added": "1", "x.io/changed": "2", "x.io/plugin": "3"});
        assert_eq!(node_status(&node, &reported)["status"]["allocatable"], expected);
    }

    #[test]
    fn admission_changes_the_pod_once_per_lease() {
        let now = jiff::Timestamp::UNIX_EPOCH;
        let pod = json!({"metadata": {"uid": "a"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let first = admitted(&pod, "one", now);
        assert_ne!(first, pod);
        assert_eq!(admitted(&first, "one", now + jiff::SignedDuration::from_secs(9)), first);
        assert_ne!(admitted(&first, "two", now), first);
        assert_eq!(first["status"]["conditions"][0]["type"], "Ready");
    }

    #[test]
    fn a_report_on_an_older_pod_of_the_same_name_changes_nothing() {
        let pod = json!({"metadata": {"uid": "b"}, "status": {"phase": "Pending"}});
        assert_eq!(pod_status(&pod, "a", &json!({"phase": "Running"})), None);
    }

    #[test]
    fn terminal_phase_is_final() {
        let ended = json!({"phase": "Failed", "reason": "Evicted", "conditions": []});
        let pod = json!({"metadata": {"uid": "a"}, "status": ended});
        let merged = pod_status(&pod, "a", &json!({"phase": "Running"}));
        assert_eq!(merged.map(|pod| pod["status"].clone()), Some(ended));
    }
}
