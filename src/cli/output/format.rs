//! `-o`: how objects are printed.

use crate::get::{Columns, Template};
use crate::output::{GoTemplate, escape, write_verbatim};
use crate::yaml;
use serde_json::{Value, json};
use std::str::FromStr;

/// A way to print objects.
#[derive(Debug, Clone, PartialEq)]
pub enum Format {
    /// The server's table with all its columns.
    Wide,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
    /// `TYPE/NAME`.
    Name,
    /// A template filled in.
    JsonPath(Template),
    /// The values that a path finds, as a JSON list.
    JsonPathAsJson(Template),
    /// One of Go's templates filled in.
    GoTemplate(GoTemplate),
    /// A table of one's own.
    Columns(Columns),
}

/// Formats that are nothing without a template, columns or a file.
const TEMPLATED: [&str; 9] = [
    "jsonpath",
    "jsonpath-as-json",
    "jsonpath-file",
    "go-template",
    "go-template-file",
    "template",
    "templatefile",
    "custom-columns",
    "custom-columns-file",
];

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let file = |path: &str| std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"));
        let template = |text: &str| Template::parse(text).map_err(|error| error.to_string());
        let go = |text: &str| GoTemplate::parse(text).map(Self::GoTemplate).map_err(|error| error.to_string());
        match text.split_once('=') {
            None => match text {
                "wide" => Ok(Self::Wide),
                "json" => Ok(Self::Json),
                "yaml" => Ok(Self::Yaml),
                "name" => Ok(Self::Name),
                _ => Err(UNKNOWN.to_owned()),
            },
            Some(("jsonpath", given)) => template(given).map(Self::JsonPath),
            Some(("jsonpath-as-json", given)) => template(given).map(Self::JsonPathAsJson),
            Some(("jsonpath-file", path)) => template(file(path)?.trim_end_matches('\n')).map(Self::JsonPath),
            Some(("go-template" | "template", given)) => go(given),
            Some(("go-template-file" | "templatefile", path)) => go(&file(path)?),
            Some(("custom-columns", given)) => Columns::parse(given).map(Self::Columns),
            Some(("custom-columns-file", path)) => Columns::parse_file(&file(path)?).map(Self::Columns),
            _ => Err(UNKNOWN.to_owned()),
        }
    }
}

const UNKNOWN: &str = "use wide, yaml, json, name, jsonpath=TEMPLATE, jsonpath-as-json=PATH, jsonpath-file=FILE, \
                       go-template=TEMPLATE, go-template-file=FILE, custom-columns=HEAD:PATH,... or \
                       custom-columns-file=FILE";

impl Format {
    /// A format of this name needs more to be said.
    pub(super) fn takes_template(name: &str) -> bool {
        TEMPLATED.contains(&name)
    }
}

/// Prints objects one after the other in one format.
#[derive(Debug)]
pub struct Objects {
    format: Format,
    managed_fields: bool,
    /// What a template asks for must be there.
    strict: bool,
    headers: bool,
    printed: bool,
}

impl Objects {
    /// None yet.
    pub(super) fn new(format: Format, managed_fields: bool, strict: bool) -> Self {
        Self { format, managed_fields, strict, headers: true, printed: false }
    }

    /// A table without its first line.
    pub fn without_headers(mut self, without: bool) -> Self {
        self.headers = !without;
        self
    }

    /// How they are printed.
    pub fn format(&self) -> &Format {
        &self.format
    }

    /// Prints one; `qualified` is its name with its type in front.
    ///
    /// # Errors
    /// The format is not for objects, or its template not for this one.
    pub fn print(&mut self, value: &Value, qualified: &str) -> anyhow::Result<()> {
        write_verbatim(&self.text(value, qualified)?);
        Ok(())
    }

    /// Prints objects, with their names, that belong together: each by itself where a format has a line for each, else one `List`,
    /// as kubectl's `get` and `apply` do. `single`: one was asked for, and stands for itself. `metadata` is the list's.
    ///
    /// # Errors
    /// As of [`Self::print`].
    pub fn print_all(&mut self, objects: Vec<(String, Value)>, single: bool, metadata: Value) -> anyhow::Result<()> {
        write_verbatim(&self.text_of_all(objects, single, metadata)?);
        Ok(())
    }

    fn text_of_all(&mut self, objects: Vec<(String, Value)>, single: bool, metadata: Value) -> anyhow::Result<String> {
        match &self.format {
            Format::Columns(columns) => {
                let all: Vec<&Value> = objects.iter().map(|(_, object)| object).collect();
                Ok(columns.table(&all, self.headers))
            }
            Format::Name => objects.iter().map(|(name, object)| self.text(object, name)).collect(),
            _ if single => objects.iter().map(|(name, object)| self.text(object, name)).collect(),
            _ => {
                let items: Vec<Value> = objects.into_iter().map(|(_, object)| object).collect();
                self.text(&json!({"apiVersion": "v1", "kind": "List", "metadata": metadata, "items": items}), "")
            }
        }
    }

    pub(super) fn text(&mut self, value: &Value, qualified: &str) -> anyhow::Result<String> {
        let first = !std::mem::replace(&mut self.printed, true);
        if let (true, Format::JsonPath(template) | Format::JsonPathAsJson(template)) = (self.strict, &self.format) {
            template.require(value)?;
        }
        let shown = || if self.managed_fields { value.clone() } else { without_managed_fields(value.clone()) };
        Ok(match &self.format {
            Format::Json => format!("{}\n", serde_json::to_string_pretty(&shown())?),
            Format::Yaml => {
                format!("{}{}", if first { "" } else { "---\n" }, yaml::write(&shown()))
            }
            Format::Name => format!("{}\n", escape(qualified)),
            Format::JsonPath(template) => template.fill(value),
            Format::JsonPathAsJson(template) => format!("{}\n", serde_json::to_string_pretty(&template.all(value))?),
            Format::GoTemplate(template) => template.fill(value, self.strict)?,
            Format::Columns(columns) => columns.table(std::slice::from_ref(&value), self.headers && first),
            Format::Wide => anyhow::bail!("-o wide: is for `raftsman get`"),
        })
    }
}

/// Objects, and those in a list, without the book-keeping of who owns which field: kubectl shows it only when asked to.
fn without_managed_fields(mut value: Value) -> Value {
    let strip = |object: &mut Value| {
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
    };
    strip(&mut value);
    // Of an event of a watch.
    value.get_mut("object").into_iter().for_each(strip);
    value.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(strip);
    value
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn several_objects_together_are_a_list() {
        let two = || ["a", "b"].map(|name| (format!("pod/{name}"), json!({"metadata": {"name": name}}))).to_vec();
        let text = |format: &str, objects: Vec<(String, Value)>| {
            let single = objects.len() == 1;
            Objects::new(format.parse().unwrap(), false, false).text_of_all(objects, single, json!({})).unwrap()
        };
        let list =
            "apiVersion: v1\nitems:\n- metadata:\n    name: a\n- metadata:\n    name: b\nkind: List\nmetadata: {}\n";
        assert_eq!(text("yaml", two()), list);
        assert_eq!(serde_json::from_str::<Value>(&text("json", two())).unwrap()["items"][1]["metadata"]["name"], "b");
        assert_eq!(text("jsonpath={.items[*].metadata.name}", two()), "a b");
        assert_eq!(text("name", two()), "pod/a\npod/b\n");
        assert_eq!(text("custom-columns=N:.metadata.name", two()), "N\na\nb\n");
        assert_eq!(text("yaml", two()[..1].to_vec()), "metadata:\n  name: a\n");
    }

    #[test]
    fn only_templates_print_control_characters_verbatim() {
        let text = |format: &str| {
            let mut objects = Objects::new(format.parse().unwrap(), false, false);
            objects.text(&json!({"note": "a\x1b[31m"}), "role/a\x1b[31m").unwrap()
        };
        for format in ["name", "custom-columns=N:.note", "json", "yaml"] {
            assert!(!text(format).contains('\x1b'), "{format}");
        }
        assert_eq!(text("jsonpath={.note}"), "a\x1b[31m");
    }

    fn shown(format: &str, managed: bool) -> String {
        let format: Format = format.parse().unwrap();
        let object = json!({"kind": "Pod", "metadata": {"name": "a", "managedFields": [{"manager": "m"}]}});
        let mut objects = Objects::new(format, managed, false);
        let first = objects.text(&object, "pod/a").unwrap();
        format!("{first}{}", objects.text(&object, "pod/a").unwrap())
    }

    #[test]
    fn each_format_prints_one_object_after_the_other() {
        assert_eq!(shown("name", false), "pod/a\npod/a\n");
        assert_eq!(shown("yaml", false), "kind: Pod\nmetadata:\n  name: a\n---\nkind: Pod\nmetadata:\n  name: a\n");
        assert_eq!(shown("jsonpath={.metadata.name},", false), "a,a,");
        assert_eq!(shown("custom-columns=N:.metadata.name", false), "N\na\na\n");
        assert!(!shown("json", false).contains("managedFields") && shown("json", true).contains("managedFields"));
        // As kubectl reads it, a word of YAML 1.1 is no string.
        let mut objects = Objects::new(Format::Yaml, false, false);
        assert_eq!(objects.text(&json!({"n": "no"}), "").unwrap(), "\"n\": \"no\"\n");
        // As kubectl: who asks for a field by its path gets it.
        assert_eq!(shown("jsonpath={.metadata.managedFields[0].manager}", false), "mm");
        assert_eq!(shown("jsonpath-as-json={.kind}", false), "[\n  \"Pod\"\n]\n[\n  \"Pod\"\n]\n");
        let list = without_managed_fields(json!({"items": [{"metadata": {"managedFields": []}}]}));
        assert_eq!(list, json!({"items": [{"metadata": {}}]}));
    }

    #[test]
    fn what_is_not_known_is_refused_with_what_is() {
        for bad in
            ["ymal", "go-template", "go-template={{.x", "jsonpath={.a", "custom-columns=N", "jsonpath-file=/none"]
        {
            assert!(bad.parse::<Format>().is_err(), "{bad}");
        }
        assert!("ymal".parse::<Format>().unwrap_err().contains("yaml"));
    }
}
