//! Prints server-side tables (meta/v1 Table) with the columns that the flags select.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/cli-runtime/pkg/printers/tableprinter.go`.

use crate::get::command::GetOptions;
use crate::resources::Resource;
use raftsman_client::output::{columns, escape, first_line, padded};
use serde_json::{Value, json};

/// Collects the tables of one type and prints them as one.
pub(super) struct TablePrinter {
    wide: bool,
    /// Show the EVENT column.
    events: bool,
    namespaces: bool,
    labels: bool,
    label_columns: Vec<String>,
    headers: bool,
    prefix: Option<String>,
    /// Indices of the server's columns that are shown.
    shown: Vec<usize>,
    rows: Vec<Vec<String>>,
    widths: Vec<usize>,
}

impl TablePrinter {
    pub(super) fn new(options: &GetOptions, resource: &Resource) -> Self {
        let prefix = options.show_kind.then(|| resource.qualified(""));

        Self {
            wide: options.printing.is_wide(),
            events: options.output_watch_events,
            namespaces: options.all_namespaces && resource.namespaced,
            labels: options.show_labels,
            label_columns: options.label_columns.clone(),
            headers: !options.no_headers,
            prefix,
            shown: Vec::new(),
            rows: Vec::new(),
            widths: Vec::new(),
        }
    }

    /// A printer for one of several types, which puts the type before each name.
    pub(super) fn with_type_prefix(options: &GetOptions, resource: &Resource) -> Self {
        Self { prefix: Some(resource.qualified("")), ..Self::new(options, resource) }
    }

    /// Adds a table's rows. The first table has the column definitions; later ones in a watch may lack them.
    pub(super) fn add(&mut self, table: &Value) {
        self.add_event(table, "ADDED");
    }

    /// Adds a table's rows with this event type. An object for which the server has no table is shown by name and
    /// creation time.
    pub(super) fn add_event(&mut self, table: &Value, event: &str) {
        if table["kind"] != "Table" && table["metadata"]["name"].is_string() {
            let columns = json!([{"name": "Name"}, {"name": "Created At"}]);
            let cells = json!([table["metadata"]["name"], table["metadata"]["creationTimestamp"]]);
            let row = json!({"cells": cells, "object": table});
            return self.add_event(&json!({"kind": "Table", "columnDefinitions": columns, "rows": [row]}), event);
        }

        let definitions = table["columnDefinitions"].as_array().map(Vec::as_slice).unwrap_or_default();
        if self.shown.is_empty() && !definitions.is_empty() {
            let is_visible = |definition: &&Value| self.wide || definition["priority"].as_i64().unwrap_or(0) == 0;
            self.shown = (0..definitions.len())
                .filter(|index| definitions.get(*index).is_some_and(|d| is_visible(&d)))
                .collect();

            if self.headers {
                let names = self.shown.iter().map(|index| text(&definitions[*index]["name"]).to_uppercase());
                let labels =
                    self.label_columns.iter().map(|label| label.rsplit('/').next().unwrap_or(label).to_uppercase());
                let header: Vec<String> = self
                    .events
                    .then(|| "EVENT".to_owned())
                    .into_iter()
                    .chain(self.namespaces.then(|| "NAMESPACE".to_owned()))
                    .chain(names)
                    .chain(labels)
                    .chain(self.labels.then(|| "LABELS".to_owned()))
                    .collect();
                self.rows.push(header);
            }
        }

        for row in table["rows"].as_array().into_iter().flatten() {
            self.rows.push(self.row(row, event));
        }
    }

    fn row(&self, row: &Value, event: &str) -> Vec<String> {
        let metadata = &row["object"]["metadata"];
        let mut cells: Vec<String> = Vec::new();
        if self.events {
            cells.push(event.to_owned());
        }
        if self.namespaces {
            cells.push(text(&metadata["namespace"]));
        }

        for (position, index) in self.shown.iter().enumerate() {
            let cell = text(&row["cells"][*index]);
            match &self.prefix {
                Some(prefix) if position == 0 => cells.push(format!("{prefix}{cell}")),
                _ => cells.push(cell),
            }
        }

        for label in &self.label_columns {
            cells.push(text(&metadata["labels"][label.as_str()]));
        }
        if self.labels {
            let all = metadata["labels"].as_object().into_iter().flatten();
            let all: Vec<String> = all.map(|(name, value)| format!("{name}={}", text(value))).collect();
            cells.push(if all.is_empty() { "<none>".to_owned() } else { all.join(",") });
        }

        cells
    }

    /// Renders all added rows, aligned. Empty if there are none.
    pub(super) fn finish(&mut self) -> String {
        let rows = std::mem::take(&mut self.rows);
        if rows.len() <= usize::from(self.headers) { String::new() } else { columns(&rows) }
    }

    /// Renders the rows added since the last call, aligned with earlier output.
    pub(super) fn drain(&mut self) -> String {
        let rows = std::mem::take(&mut self.rows);
        let mut lines = String::new();

        for row in &rows {
            self.widths.resize(self.widths.len().max(row.len()), 0);
            for (index, cell) in row.iter().enumerate() {
                self.widths[index] = self.widths[index].max(cell.chars().count());
            }
        }

        for row in &rows {
            lines.push_str(&padded(row, &self.widths));
        }
        lines
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => escape(&first_line(text)).into_owned(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}
