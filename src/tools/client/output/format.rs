//! Output formats for `-o`, and the object printer.

use crate::custom_columns::{ColumnsError, CustomColumns};
use crate::output::{GoTemplate, escape, write_verbatim};
use raftsman_apimachinery::jsonpath::{JsonPathError, Template};
use raftsman_apimachinery::yaml;
use serde_json::{Value, json};
use std::str::FromStr;

/// An output format.
#[derive(Debug, Clone, PartialEq)]
pub enum Format {
    /// The server's table with all its columns.
    Wide,
    Json,
    Yaml,
    /// `TYPE/NAME`.
    Name,
    /// A JSONPath template.
    JsonPath(Template),
    /// The values that match a JSONPath, as a JSON list.
    JsonPathAsJson(Template),
    /// A Go template.
    GoTemplate(GoTemplate),
    /// Custom columns.
    Columns(CustomColumns),
}

/// Formats that require a template, columns or a file.
const TEMPLATE_FORMATS: [&str; 9] = [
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

/// Why the value of `-o` is not a format.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error(
        "use wide, yaml, json, name, jsonpath=TEMPLATE, jsonpath-as-json=PATH, jsonpath-file=FILE, go-template=TEMPLATE, \
         go-template-file=FILE, custom-columns=HEAD:PATH,... or custom-columns-file=FILE"
    )]
    Unknown,
    #[error("{path}: {source}")]
    Read { path: String, source: std::io::Error },
    #[error(transparent)]
    JsonPath(#[from] JsonPathError),
    #[error(transparent)]
    GoTemplate(#[from] gotmpl::TemplateError),
    #[error(transparent)]
    Columns(#[from] ColumnsError),
}

impl FromStr for Format {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        let read = |path: &str| {
            std::fs::read_to_string(path).map_err(|source| FormatError::Read { path: path.to_owned(), source })
        };

        Ok(match text.split_once('=') {
            None => match text {
                "wide" => Self::Wide,
                "json" => Self::Json,
                "yaml" => Self::Yaml,
                "name" => Self::Name,
                _ => return Err(FormatError::Unknown),
            },
            Some(("jsonpath", argument)) => Self::JsonPath(Template::parse(argument)?),
            Some(("jsonpath-as-json", argument)) => Self::JsonPathAsJson(Template::parse(argument)?),
            Some(("jsonpath-file", path)) => Self::JsonPath(Template::parse(read(path)?.trim_end_matches('\n'))?),
            Some(("go-template" | "template", argument)) => Self::GoTemplate(GoTemplate::parse(argument)?),
            Some(("go-template-file" | "templatefile", path)) => Self::GoTemplate(GoTemplate::parse(&read(path)?)?),
            Some(("custom-columns", argument)) => Self::Columns(CustomColumns::parse(argument)?),
            Some(("custom-columns-file", path)) => Self::Columns(CustomColumns::parse_file(&read(path)?)?),
            _ => return Err(FormatError::Unknown),
        })
    }
}

impl Format {
    pub(super) fn takes_template(name: &str) -> bool {
        TEMPLATE_FORMATS.contains(&name)
    }
}

/// Prints a sequence of objects in one format.
#[derive(Debug)]
pub struct ObjectPrinter {
    format: Format,
    managed_fields: bool,
    /// Whether a key that a template uses and the object lacks is an error.
    strict: bool,
    headers: bool,
    printed: bool,
}

impl ObjectPrinter {
    pub(super) fn new(format: Format, managed_fields: bool, strict: bool) -> Self {
        Self { format, managed_fields, strict, headers: true, printed: false }
    }

    /// Omits the header line of tables.
    pub fn without_headers(mut self, without: bool) -> Self {
        self.headers = !without;
        self
    }

    pub fn format(&self) -> &Format {
        &self.format
    }

    /// Prints one object. `qualified` is its `TYPE/NAME`.
    ///
    /// # Errors
    /// The format does not apply to objects, or the template fails on this one.
    pub fn print(&mut self, value: &Value, qualified: &str) -> anyhow::Result<()> {
        write_verbatim(&self.render(value, qualified)?);
        Ok(())
    }

    /// Prints named objects as kubectl's `get` and `apply` do: individually if the format has one line per object,
    /// otherwise as one `List` with `metadata`. If `single` is set, one object was requested and is not wrapped.
    ///
    /// # Errors
    /// See [`Self::print`].
    pub fn print_all(&mut self, objects: Vec<(String, Value)>, single: bool, metadata: Value) -> anyhow::Result<()> {
        write_verbatim(&self.render_all(objects, single, metadata)?);
        Ok(())
    }

    fn render_all(&mut self, objects: Vec<(String, Value)>, single: bool, metadata: Value) -> anyhow::Result<String> {
        match &self.format {
            Format::Columns(columns) => {
                let all: Vec<&Value> = objects.iter().map(|(_, object)| object).collect();
                Ok(columns.table(&all, self.headers))
            }
            Format::Name => objects.iter().map(|(name, object)| self.render(object, name)).collect(),
            _ if single => objects.iter().map(|(name, object)| self.render(object, name)).collect(),
            _ => {
                let items: Vec<Value> = objects.into_iter().map(|(_, object)| object).collect();
                self.render(&json!({"apiVersion": "v1", "kind": "List", "metadata": metadata, "items": items}), "")
            }
        }
    }

    pub(super) fn render(&mut self, value: &Value, qualified: &str) -> anyhow::Result<String> {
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
            Format::JsonPath(template) => template.render(value),
            Format::JsonPathAsJson(template) => format!("{}\n", serde_json::to_string_pretty(&template.all(value))?),
            Format::GoTemplate(template) => template.render(value, self.strict)?,
            Format::Columns(columns) => columns.table(std::slice::from_ref(&value), self.headers && first),
            Format::Wide => anyhow::bail!("-o wide is only supported by `raftsman get`"),
        })
    }
}

/// Removes `managedFields` from an object, list or watch event. kubectl shows them only on request.
fn without_managed_fields(mut value: Value) -> Value {
    let strip = |object: &mut Value| {
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
    };
    strip(&mut value);
    // A watch event.
    value.get_mut("object").into_iter().for_each(strip);
    value.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(strip);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiple_objects_print_as_list() {
        let two = || ["a", "b"].map(|name| (format!("pod/{name}"), json!({"metadata": {"name": name}}))).to_vec();
        let text = |format: &str, objects: Vec<(String, Value)>| {
            let single = objects.len() == 1;
            ObjectPrinter::new(format.parse().unwrap(), false, false).render_all(objects, single, json!({})).unwrap()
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
            let mut objects = ObjectPrinter::new(format.parse().unwrap(), false, false);
            objects.render(&json!({"note": "a\x1b[31m"}), "role/a\x1b[31m").unwrap()
        };
        for format in ["name", "custom-columns=N:.note", "json", "yaml"] {
            assert!(!text(format).contains('\x1b'), "{format}");
        }
        assert_eq!(text("jsonpath={.note}"), "a\x1b[31m");
    }

    fn render_twice(format: &str, managed: bool) -> String {
        let format: Format = format.parse().unwrap();
        let object = json!({"kind": "Pod", "metadata": {"name": "a", "managedFields": [{"manager": "m"}]}});
        let mut objects = ObjectPrinter::new(format, managed, false);
        let first = objects.render(&object, "pod/a").unwrap();
        format!("{first}{}", objects.render(&object, "pod/a").unwrap())
    }

    #[test]
    fn each_format_prints_consecutive_objects() {
        assert_eq!(render_twice("name", false), "pod/a\npod/a\n");
        assert_eq!(
            render_twice("yaml", false),
            "kind: Pod\nmetadata:\n  name: a\n---\nkind: Pod\nmetadata:\n  name: a\n"
        );
        assert_eq!(render_twice("jsonpath={.metadata.name},", false), "a,a,");
        assert_eq!(render_twice("custom-columns=N:.metadata.name", false), "N\na\na\n");
        assert!(
            !render_twice("json", false).contains("managedFields")
                && render_twice("json", true).contains("managedFields")
        );

        // kubectl reads YAML 1.1, where these words are booleans unless quoted.
        let mut objects = ObjectPrinter::new(Format::Yaml, false, false);
        assert_eq!(objects.render(&json!({"n": "no"}), "").unwrap(), "\"n\": \"no\"\n");

        // As in kubectl, an explicit path can still select `managedFields`.
        assert_eq!(render_twice("jsonpath={.metadata.managedFields[0].manager}", false), "mm");
        assert_eq!(render_twice("jsonpath-as-json={.kind}", false), "[\n  \"Pod\"\n]\n[\n  \"Pod\"\n]\n");

        let list = without_managed_fields(json!({"items": [{"metadata": {"managedFields": []}}]}));
        assert_eq!(list, json!({"items": [{"metadata": {}}]}));
    }

    #[test]
    fn rejects_unknown_format_and_lists_valid_ones() {
        for bad in
            ["ymal", "go-template", "go-template={{.x", "jsonpath={.a", "custom-columns=N", "jsonpath-file=/none"]
        {
            assert!(bad.parse::<Format>().is_err(), "{bad}");
        }
        assert!("ymal".parse::<Format>().unwrap_err().to_string().contains("yaml"));
    }
}
