//! Conversion of CEL values to JSON.

use super::budget::{Budget, EvalError};
use super::constructed::JSON_PATCH;
use super::number::non_finite_name;
use super::value::{List, Map, Value};
use super::{number, time};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::value::MAX_DEPTH;
use serde_json::{Number, Value as Json};

/// Converts a value to JSON. Shared substructures are expanded each time, so every node is charged.
pub(super) fn write(value: &Value<'_>, budget: &mut Budget) -> Result<Json, EvalError> {
    let json = Writer { budget, depth: 0 }.value(value, None)?;

    // Only an apply configuration has an object literal at its root. Writing it has bounded its size and depth.
    if matches!(value, Value::Constructed(_)) && has_null(value) {
        return Err(EvalError::Failed(
            "an apply configuration cannot set null; remove a field with a JSON patch".into(),
        ));
    }
    Ok(json)
}

/// Whether the expression has put a null into a literal. As upstream, the nulls inside a copied input do not count.
fn has_null(value: &Value<'_>) -> bool {
    match value {
        Value::Null => true,
        Value::Constructed(object) => object.fields.values().any(has_null),
        Value::List(List::Built(items)) => items.iter().any(has_null),
        Value::Map(Map::Built(entries)) => entries.values().any(has_null),
        _ => false,
    }
}

struct Writer<'w> {
    budget: &'w mut Budget,
    depth: usize,
}

impl Writer<'_> {
    /// `path` is the type name that an object literal at this position must have.
    fn value(&mut self, value: &Value<'_>, path: Option<&str>) -> Result<Json, EvalError> {
        self.budget.spend(1)?;

        Ok(match value {
            Value::Null => Json::Null,
            Value::Bool(flag) => Json::Bool(*flag),
            Value::Int(int) => Json::from(*int),
            Value::Uint(uint) => Json::from(*uint),
            Value::Double(double) => self::double(*double),
            Value::Text(text) | Value::Type(text) => self.text(text)?,
            Value::Bytes(bytes) => {
                self.budget.spend_bytes(bytes.len())?;
                Json::String(STANDARD.encode(bytes))
            }
            Value::Timestamp(at) => Json::String(at.to_string()),
            Value::Duration(nanos) => Json::String(time::format_duration(*nanos)),
            Value::Optional(None) => Json::Null,
            Value::Optional(Some(value)) => self.nested(|writer| writer.value(value, path))?,
            Value::List(list) => {
                let items = self.nested(|writer| list.iter().map(|item| writer.value(&item, path)).collect());
                Json::Array(items?)
            }
            Value::Map(map) => self.nested(|writer| writer.map(map, path))?,
            Value::Opaque(foreign) => self.text(&foreign.to_text())?,
            Value::Constructed(object) => {
                if let Some(path) = path.filter(|path| **path != *object.name) {
                    let name = &*object.name;
                    let rule = "which matches field name path from root Object type";
                    let message = format!("type mismatch: unexpected type name {name:?}, expected {path:?}, {rule}");
                    return Err(EvalError::Failed(message.into()));
                }

                let fields = self.nested(|writer| {
                    let mut out = serde_json::Map::new();
                    for (name, value) in &object.fields {
                        writer.budget.spend_bytes(object.name.len() + name.len())?;
                        // A JSON patch operation may hold an object literal of any path.
                        let path = (*object.name != *JSON_PATCH).then(|| format!("{}.{}", &*object.name, &**name));
                        out.insert(name.to_string(), writer.value(value, path.as_deref())?);
                    }
                    Ok(out)
                });

                Json::Object(fields?)
            }
        })
    }

    fn nested<T>(&mut self, write: impl FnOnce(&mut Self) -> Result<T, EvalError>) -> Result<T, EvalError> {
        if self.depth >= MAX_DEPTH {
            return Err(EvalError::Failed(format!("the result nests deeper than {MAX_DEPTH} levels").into()));
        }
        self.depth += 1;
        let written = write(self);
        self.depth -= 1;
        written
    }

    fn text(&mut self, text: &str) -> Result<Json, EvalError> {
        self.budget.spend_bytes(text.len())?;
        Ok(Json::String(text.to_owned()))
    }

    fn map(&mut self, map: &Map<'_>, path: Option<&str>) -> Result<Json, EvalError> {
        let mut out = serde_json::Map::new();
        for key in map.keys() {
            if let Some(value) = map.get(&key) {
                let name = key.to_json_key();
                self.budget.spend_bytes(name.len())?;
                out.insert(name, self.value(&value, path)?);
            }
        }
        Ok(Json::Object(out))
    }
}

/// Whole numbers are written without a fraction, as Go does.
fn double(number: f64) -> Json {
    if number.fract() == 0.0 && number.abs() < 9e15 {
        return Json::from(number as i64);
    }
    let name = || {
        non_finite_name(number, ["NaN", "Infinity", "-Infinity"])
            .map_or_else(|| number::format_general(number), str::to_owned)
    };
    Number::from_f64(number).map_or_else(|| Json::String(name()), Json::Number)
}
