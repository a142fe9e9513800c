//! Writer for `describe` output: nested names with their values aligned in one column.

use serde_json::Value;

const NAME_WIDTH: usize = 18;

#[derive(Default)]
pub(crate) struct Page {
    text: String,
    depth: usize,
}

impl Page {
    /// Writes `Name:   value` at the current depth.
    pub(crate) fn field(&mut self, name: &str, value: impl AsRef<str>) {
        let indent = "  ".repeat(self.depth);
        let value = value.as_ref();
        let value = if value.is_empty() { "<none>" } else { value };
        let width = NAME_WIDTH.saturating_sub(indent.len());
        self.text.push_str(&format!("{indent}{:<width$} {value}\n", format!("{name}:")));
    }

    /// Writes a field from JSON, unless the value is null.
    pub(super) fn optional_field(&mut self, name: &str, value: &Value) {
        if !value.is_null() {
            self.field(name, value_text(value));
        }
    }

    /// Writes a heading, and indents what `body` writes.
    pub(crate) fn section(&mut self, name: &str, body: impl FnOnce(&mut Self)) {
        self.text.push_str(&format!("{}{name}:\n", "  ".repeat(self.depth)));
        self.depth += 1;
        body(self);
        self.depth -= 1;
    }

    /// Writes one value per line, all in the value column.
    pub(super) fn lines(&mut self, name: &str, values: &[String]) {
        let Some((first, rest)) = values.split_first() else {
            return self.field(name, "");
        };
        self.field(name, first);
        for value in rest {
            self.text.push_str(&format!("{}{value}\n", " ".repeat(NAME_WIDTH + 1)));
        }
    }

    /// Writes labels or annotations.
    pub(super) fn map(&mut self, name: &str, map: &Value) {
        let shown = map.as_object().into_iter().flatten();
        let shown = shown.filter(|(key, _)| *key != crate::apply::LAST_APPLIED);
        let pairs: Vec<String> = shown.map(|(key, value)| format!("{key}={}", value_text(value))).collect();
        self.lines(name, &pairs);
    }

    /// Writes an indented table.
    pub(crate) fn table(&mut self, rows: &[Vec<String>]) {
        let indent = "  ".repeat(self.depth);
        for line in raftsman_client::output::columns(rows).lines() {
            self.text.push_str(&format!("{indent}{line}\n"));
        }
    }

    /// Appends raw text.
    pub(super) fn text(&mut self, text: &str) {
        self.text.push_str(text);
    }

    /// Writes the metadata common to all objects.
    pub(super) fn metadata(&mut self, object: &Value, namespaced: bool) {
        let metadata = &object["metadata"];
        self.field("Name", value_text(&metadata["name"]));
        if namespaced {
            self.field("Namespace", value_text(&metadata["namespace"]));
        }

        self.map("Labels", &metadata["labels"]);
        self.map("Annotations", &metadata["annotations"]);
        self.optional_field("Created", &metadata["creationTimestamp"]);
        self.optional_field("Terminating since", &metadata["deletionTimestamp"]);

        for owner in metadata["ownerReferences"].as_array().into_iter().flatten() {
            if owner["controller"] == true {
                self.field("Controlled By", format!("{}/{}", value_text(&owner["kind"]), value_text(&owner["name"])));
            }
        }
    }

    /// Writes `status.conditions`.
    pub(super) fn conditions(&mut self, object: &Value) {
        let conditions: Vec<&Value> = object["status"]["conditions"].as_array().into_iter().flatten().collect();
        if conditions.is_empty() {
            return;
        }
        self.section("Conditions", |page| {
            let mut rows = vec![["Type", "Status", "Reason", "Message"].map(str::to_owned).to_vec()];
            for condition in conditions {
                rows.push(["type", "status", "reason", "message"].map(|field| value_text(&condition[field])).to_vec());
            }
            page.table(&rows);
        });
    }

    pub(crate) fn finish(self) -> String {
        self.text
    }
}

/// Formats a JSON value on one line.
pub(super) fn value_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(value_text).collect::<Vec<_>>().join(","),
        Value::Object(map) => {
            map.iter().map(|(key, value)| format!("{key}={}", value_text(value))).collect::<Vec<_>>().join(",")
        }
        other => other.to_string(),
    }
}

/// Iterates over an array; empty for any other value.
pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
