//! Parses a manifest into Kubernetes objects.

use super::split::raw_documents;
use serde_json::Value;

/// Position of a document, for error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Location {
    source: String,
    number: usize,
    total: usize,
    line: usize,
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.total > 1 {
            write!(f, "{}, document {} (line {})", self.source, self.number, self.line)
        } else {
            write!(f, "{}", self.source)
        }
    }
}

/// One object of a manifest, with its identifying fields.
#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    /// `FILE`, or `FILE, document 2 (line 14)`.
    pub location: String,
    pub api_version: String,
    pub kind: String,
    /// `metadata.name`, empty if there is only a `generateName`.
    pub name: String,
    /// `metadata.namespace`.
    pub namespace: Option<String>,
    /// The whole object.
    pub value: Value,
}

/// An invalid document and its location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{location}: {problem}")]
pub struct DocumentError {
    pub location: String,
    pub problem: String,
}

/// Splits `text` into documents and parses each. Skips empty documents and expands lists.
pub fn parse(source: &str, text: &str) -> Vec<Result<Document, DocumentError>> {
    let parts = raw_documents(text);
    let mut documents = Vec::new();
    for (index, part) in parts.iter().enumerate() {
        let location = Location { source: source.to_owned(), number: index + 1, total: parts.len(), line: part.line };
        match part.decode() {
            Ok(value) => expand(&location.to_string(), value, &mut documents),
            Err(problem) => documents.push(Err(DocumentError { location: location.to_string(), problem })),
        }
    }
    documents
}

fn expand(location: &str, value: Value, documents: &mut Vec<Result<Document, DocumentError>>) {
    let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List")) && value["items"].is_array();
    if !is_list {
        documents.push(
            identify(location, value).map_err(|problem| DocumentError { location: location.to_owned(), problem }),
        );
        return;
    }
    for (index, item) in value["items"].as_array().into_iter().flatten().enumerate() {
        expand(&format!("{location}, items[{index}]"), item.clone(), documents);
    }
}

fn identify(location: &str, value: Value) -> Result<Document, String> {
    if !value.is_object() {
        return Err(format!("an object with apiVersion, kind and metadata is expected, this is {}", type_name(&value)));
    }

    let text = |path: &str, example: &str| match value.pointer(path) {
        Some(Value::String(text)) if !text.is_empty() => Ok(text.clone()),
        actual => {
            let field = path[1..].replace('/', ".");
            let problem = match actual {
                None | Some(Value::Null) => "is missing".to_owned(),
                Some(Value::String(_)) => "is empty".to_owned(),
                Some(other) => format!("is {}, a string is expected", type_name(other)),
            };
            Err(format!("{field}: {problem}; for example {example}"))
        }
    };

    let api_version = text("/apiVersion", "`v1` or `apps/v1`")?;
    let kind = text("/kind", "`Pod` or `Deployment`")?;
    let name = match text("/metadata/name", "`web`") {
        Err(_) if value.pointer("/metadata/generateName").is_some_and(Value::is_string) => String::new(),
        other => other.map_err(|problem| format!("{kind}: {problem}"))?,
    };
    let namespace = match value.pointer("/metadata/namespace") {
        None | Some(Value::Null) => None,
        Some(Value::String(namespace)) => Some(namespace.clone()).filter(|namespace| !namespace.is_empty()),
        Some(other) => {
            return Err(format!("{kind} {name}: metadata.namespace: is {}, a string is expected", type_name(other)));
        }
    };

    Ok(Document { location: location.to_owned(), api_version, kind, name, namespace, value })
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "nothing",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}
