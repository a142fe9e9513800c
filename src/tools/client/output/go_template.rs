//! `-o go-template=…`: Go templates, with the two functions that kubectl adds.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/cli-runtime/pkg/printers/template.go`.

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gotmpl::{MissingKey, Template, TemplateError, Value as Datum};
use serde_json::Value;
use std::collections::BTreeMap;

/// The source of a template that parses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GoTemplate(String);

impl GoTemplate {
    /// Checks the template's syntax.
    ///
    /// # Errors
    /// A syntax error, with its position.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        compile(text).map(|_| Self(text.to_owned()))
    }

    /// Renders an object. A missing key yields `<no value>`, or an error if `missing_is_error` is set.
    ///
    /// # Errors
    /// The template fails on this object.
    pub fn render(&self, value: &Value, missing_is_error: bool) -> anyhow::Result<String> {
        let missing = if missing_is_error { MissingKey::Error } else { MissingKey::Invalid };
        let rendered =
            compile(&self.0).and_then(|template| template.missing_key(missing).execute_to_string(&to_datum(value)));
        rendered.with_context(|| format!("go-template {:?}", self.0))
    }
}

fn compile(text: &str) -> Result<Template, TemplateError> {
    Template::new("output").func("exists", exists).func("base64decode", base64decode).parse(text)
}

/// Converts JSON to a template value. Whole numbers become integers, as in Go.
fn to_datum(value: &Value) -> Datum {
    match value {
        Value::Null => Datum::Nil,
        Value::Bool(boolean) => Datum::Bool(*boolean),
        Value::Number(number) => {
            number.as_i64().map_or_else(|| Datum::Float(number.as_f64().unwrap_or_default()), Datum::Int)
        }
        Value::String(text) => text.as_str().into(),
        Value::Array(items) => items.iter().map(to_datum).collect::<Vec<_>>().into(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (name.clone(), to_datum(value))).collect::<BTreeMap<_, _>>().into()
        }
    }
}

/// `exists VALUE INDEX...`: whether `index` would find a value.
fn exists(arguments: &[Datum]) -> Result<Datum, TemplateError> {
    let mut arguments = arguments.iter();
    let first = arguments.next().cloned().unwrap_or(Datum::Nil);
    let lookup = arguments.try_fold(first, |value, index| value.index(index));
    Ok(Datum::Bool(lookup.is_ok_and(|value| !matches!(value, Datum::Nil))))
}

/// `base64decode TEXT`, for the values of a Secret.
fn base64decode(arguments: &[Datum]) -> Result<Datum, TemplateError> {
    let exec_error = |reason: String| TemplateError::Exec(format!("base64decode: {reason}"));
    let [Datum::String(text)] = arguments else { return Err(exec_error("expected one string argument".to_owned())) };
    let bytes = STANDARD.decode(text.as_bytes()).map_err(|error| exec_error(error.to_string()))?;
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text.into()),
        Err(_) => {
            Err(exec_error("the value is not valid UTF-8; use -o jsonpath and pipe it through `base64 -d`".to_owned()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn render(template: &str, strict: bool) -> anyhow::Result<String> {
        let object = json!({
            "kind": "Deployment",
            "metadata": {"name": "web", "labels": {"app": "web"}, "creationTimestamp": null},
            "spec": {"replicas": 3_000_000, "share": 0.5, "containers": [{"name": "a"}, {"name": "b"}]},
            "data": {"text": "YQ==", "bytes": "/wA="},
        });
        GoTemplate::parse(template)?.render(&object, strict)
    }

    /// The expected values are kubectl's output.
    #[test]
    fn renders_like_kubectl() {
        for (template, expected) in [
            ("{{.spec.replicas}} {{.kind}} {{.nope}} {{.nope.x.y}}", "3000000 Deployment <no value> <no value>"),
            ("{{.metadata}}", "map[creationTimestamp:<nil> labels:map[app:web] name:web]"),
            ("{{range .spec.containers}}{{.name}}{{\"\\n\"}}{{end}}", "a\nb\n"),
            ("{{if eq .spec.replicas 3000000}}y{{end}}{{len .metadata.labels}}{{.spec.share}}", "y10.5"),
            ("{{index .metadata.labels \"app\"}}{{printf \"%d %s\" .spec.replicas .kind}}", "web3000000 Deployment"),
            ("{{exists .metadata \"name\"}} {{exists .metadata \"x\" \"y\"}}", "true false"),
            ("{{.data.text | base64decode}}{{with .none}}x{{else}}-{{end}}", "a-"),
        ] {
            assert_eq!(render(template, false).unwrap(), expected, "{template}");
        }
    }

    #[test]
    fn reports_template_errors() {
        for (template, strict, part) in [
            ("{{.a", false, "unclosed action"),
            ("{{upper .kind}}", false, "upper"),
            ("{{.nope}}", true, "nope"),
            ("{{.data.bytes | base64decode}}", false, "base64 -d"),
            ("{{.none | base64decode}}", false, "one string"),
        ] {
            let error = format!("{:#}", render(template, strict).unwrap_err());
            assert!(error.contains(part), "{template}: {error}");
        }
    }
}
