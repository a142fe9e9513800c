//! `--server-print=false`: builds a table of names and ages on the client.

use raftsman_apimachinery::duration::age;
use serde_json::{Value, json};

/// Converts a list or a single object to a table, with ages relative to `now`.
pub(super) fn table(response: &Value, now: &str) -> Value {
    let row = |object: &Value| {
        let metadata = &object["metadata"];
        let age = age(metadata["creationTimestamp"].as_str().unwrap_or_default(), now);
        json!({"cells": [metadata["name"], age], "object": object})
    };
    let rows: Vec<Value> = match response["items"].as_array() {
        Some(items) => items.iter().map(row).collect(),
        None => vec![row(response)],
    };
    let columns = json!([{"name": "Name"}, {"name": "Age"}]);
    json!({"kind": "Table", "metadata": response["metadata"], "columnDefinitions": columns, "rows": rows})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_objects_have_names_and_ages() {
        let pod = json!({"metadata": {"name": "web", "creationTimestamp": "2026-01-01T00:00:00Z"}});
        let now = "2026-01-01T00:01:00Z";
        let single = table(&pod, now);
        assert_eq!(single["rows"], json!([{"cells": ["web", "60s"], "object": pod}]));
        let list = json!({"metadata": {"continue": "x"}, "items": [pod, {"metadata": {"name": "a"}}]});
        let both = table(&list, now);
        assert_eq!((&both["metadata"], &both["rows"][0]), (&list["metadata"], &single["rows"][0]));
        assert_eq!(both["rows"][1]["cells"], json!(["a", "<unknown>"]));
    }
}
