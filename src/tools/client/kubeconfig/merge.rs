//! Merges a cluster into an existing kubeconfig.

use serde_json::{Value, json};

/// Adds the entries of `other` to `file` and switches to its current context. Entries with the same name are replaced,
/// as a new cluster may reuse an old name; everything else is kept.
#[must_use]
pub fn merged(mut file: Value, other: &Value) -> Value {
    if !file.is_object() {
        file = json!({ "apiVersion": "v1", "kind": "Config" });
    }
    for list in ["clusters", "contexts", "users"] {
        let new = other[list].as_array().cloned().unwrap_or_default();
        let old = file[list].as_array().cloned().unwrap_or_default();
        let others = old.into_iter().filter(|entry| !new.iter().any(|added| added["name"] == entry["name"]));
        file[list] = others.chain(new.iter().cloned()).collect();
    }
    file["current-context"] = other["current-context"].clone();
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_same_name_and_keeps_others() {
        let entry = |name: &str, server: &str| json!({"name": name, "cluster": {"server": server}});
        let ours = json!({"current-context": "local", "clusters": [entry("local", "new")], "contexts": [{"name": "local"}], "users": []});
        let file = json!({
            "apiVersion": "v1", "kind": "Config", "preferences": {"colors": true}, "current-context": "work",
            "clusters": [entry("local", "old"), entry("work", "w")], "contexts": [{"name": "work"}], "users": null,
        });

        let all = merged(file, &ours);
        assert_eq!(all["clusters"], json!([entry("work", "w"), entry("local", "new")]));
        assert_eq!(all["contexts"], json!([{"name": "work"}, {"name": "local"}]));
        assert_eq!((&all["current-context"], &all["preferences"]["colors"]), (&json!("local"), &json!(true)));

        let fresh = merged(Value::Null, &ours);
        assert_eq!((&fresh["kind"], &fresh["clusters"]), (&json!("Config"), &ours["clusters"]));
    }
}
