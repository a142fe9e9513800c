//! `-o custom-columns=HEADER:PATH,…`: a table with one JSONPath per column.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/get/customcolumn.go`.

use crate::output::columns;
use raftsman_apimachinery::jsonpath::{JsonPathError, Template};
use serde_json::Value;

/// Why columns cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum ColumnsError {
    #[error("custom-columns: {text:?} is not HEADER:PATH, for example NAME:.metadata.name")]
    InvalidColumn { text: String },
    #[error("custom-columns-file: expected a line of headers and a line with as many paths")]
    InvalidFile,
    #[error(transparent)]
    Path(#[from] JsonPathError),
}

/// The header and JSONPath of each column.
#[derive(Debug, Clone, PartialEq)]
pub struct CustomColumns(Vec<(String, Template)>);

impl CustomColumns {
    /// Parses `NAME:.metadata.name,NODE:.spec.nodeName`.
    ///
    /// # Errors
    /// Fails if a column's path is missing or invalid.
    pub fn parse(text: &str) -> Result<Self, ColumnsError> {
        let parse_column = |part: &str| match part.split_once(':') {
            Some((header, path)) if !header.is_empty() && !path.is_empty() => {
                Ok((header.to_owned(), Template::parse_path(path)?))
            }
            _ => Err(ColumnsError::InvalidColumn { text: part.to_owned() }),
        };
        text.split(',').map(parse_column).collect::<Result<_, _>>().map(Self)
    }

    /// Parses a two-line file: the headers, then the paths.
    ///
    /// # Errors
    /// Fails if the numbers of headers and paths differ.
    pub fn parse_file(text: &str) -> Result<Self, ColumnsError> {
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        match &lines[..] {
            [headers, paths, ..] if headers.len() == paths.len() && !headers.is_empty() => {
                let pairs: Vec<String> =
                    headers.iter().zip(paths).map(|(header, path)| format!("{header}:{path}")).collect();
                Self::parse(&pairs.join(","))
            }
            _ => Err(ColumnsError::InvalidFile),
        }
    }

    pub fn table(&self, objects: &[&Value], headers: bool) -> String {
        let header = headers.then(|| self.0.iter().map(|(header, _)| header.clone()).collect());
        let rows: Vec<Vec<String>> = header.into_iter().chain(objects.iter().map(|object| self.row(object))).collect();
        columns(&rows)
    }

    fn row(&self, object: &Value) -> Vec<String> {
        let cell = |template: &Template| {
            let matches: Vec<String> = template.all(object).into_iter().map(format_like_go).collect();
            if matches.is_empty() { "<none>".to_owned() } else { matches.join(",") }
        };
        self.0.iter().map(|(_, template)| cell(template)).collect()
    }
}

/// Formats a value as Go does, to match kubectl.
fn format_like_go(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", items.iter().map(format_like_go).collect::<Vec<_>>().join(" ")),
        Value::Object(map) => {
            let pairs: Vec<String> =
                map.iter().map(|(key, value)| format!("{key}:{}", format_like_go(value))).collect();
            format!("map[{}]", pairs.join(" "))
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn renders_jsonpath_results_as_cells() {
        let pod = json!({"metadata": {"name": "web", "labels": {"a": "b"}}, "spec": {"containers": [{"image": "x"}, {"image": "y"}]}});
        let other = json!({"metadata": {"name": "longer-name"}});
        let columns =
            CustomColumns::parse("NAME:.metadata.name,IMAGES:.spec.containers[*].image,L:{.metadata.labels}").unwrap();

        let golden = "\
NAME          IMAGES   L
web           x,y      map[a:b]
longer-name   <none>   <none>
";
        assert_eq!(columns.table(&[&pod, &other], true), golden);
        assert_eq!(columns.table(&[&other], false), "longer-name   <none>   <none>\n");

        assert_eq!(CustomColumns::parse_file("A B\n.a .b\n").unwrap(), CustomColumns::parse("A:.a,B:.b").unwrap());
        for bad in ["NAME", "NAME:", ":.a", "A:.a,B", "A:.x[1:"] {
            assert!(CustomColumns::parse(bad).is_err(), "{bad}");
        }
    }
}
