//! The events section of `describe`, oldest first.

use crate::describe::page::{items, value_text};
use crate::resources::query;
use jiff::Timestamp;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::output::columns;
use serde_json::Value;

/// Fetches the object's events and renders them as a titled table.
pub(crate) async fn table(cluster: &Cluster, object: &Value) -> Result<String, ClientError> {
    let metadata = &object["metadata"];
    // Events for cluster-scoped objects are in `default`.
    let namespace = metadata["namespace"].as_str().unwrap_or("default");

    let mut selector = format!("involvedObject.name={}", value_text(&metadata["name"]));
    // A node's events refer to it by name, but not always by UID.
    if metadata["namespace"].is_string() {
        selector = format!("{selector},involvedObject.uid={}", value_text(&metadata["uid"]));
    } else if let Some(kind) = object["kind"].as_str() {
        selector = format!("{selector},involvedObject.kind={kind}");
    }

    let query = query(&[("fieldSelector", Some(selector))]);
    let list = cluster.read(&format!("/api/v1/namespaces/{namespace}/events{query}")).await?;
    Ok(render(&list, Timestamp::now()))
}

pub(super) fn render(list: &Value, now: Timestamp) -> String {
    let mut events: Vec<&Value> = items(&list["items"]).collect();
    if events.is_empty() {
        return format!("{:<18} <none>\n", "Events:");
    }

    events.sort_by_key(|event| last_seen(event));
    let mut rows = vec![
        ["  Type", "Reason", "Age", "From", "Message"].map(str::to_owned).to_vec(),
        ["  ----", "------", "----", "----", "-------"].map(str::to_owned).to_vec(),
    ];
    for event in events {
        let count = event["count"].as_u64().or(event["series"]["count"].as_u64()).unwrap_or(1);
        let age = age(last_seen(event), now);
        let age = if count > 1 { format!("{age} (x{count} over {})", self::age(first_seen(event), now)) } else { age };
        let from = [&event["source"]["component"], &event["reportingComponent"]]
            .into_iter()
            .map(value_text)
            .find(|from| !from.is_empty());

        rows.push(vec![
            format!("  {}", value_text(&event["type"])),
            value_text(&event["reason"]),
            age,
            from.unwrap_or_default(),
            value_text(&event["message"]).trim().to_owned(),
        ]);
    }

    format!("Events:\n{}", columns(&rows))
}

fn time(candidates: [&Value; 4]) -> Option<Timestamp> {
    candidates.into_iter().find_map(|value| value.as_str()?.parse().ok())
}

fn last_seen(event: &Value) -> Option<Timestamp> {
    let series = &event["series"]["lastObservedTime"];
    time([series, &event["lastTimestamp"], &event["eventTime"], &event["metadata"]["creationTimestamp"]])
}

fn first_seen(event: &Value) -> Option<Timestamp> {
    time([&event["firstTimestamp"], &event["eventTime"], &event["metadata"]["creationTimestamp"], &Value::Null])
}

/// Formats an age as kubectl does: `12s`, `3m4s`, `5h`, `2d`.
fn age(time: Option<Timestamp>, now: Timestamp) -> String {
    let Some(time) = time else {
        return "<unknown>".to_owned();
    };
    let seconds = now.duration_since(time).as_secs().max(0);
    match seconds {
        0..120 => format!("{seconds}s"),
        120..600 if seconds % 60 != 0 => format!("{}m{}s", seconds / 60, seconds % 60),
        120..10_800 => format!("{}m", seconds / 60),
        10_800..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}
