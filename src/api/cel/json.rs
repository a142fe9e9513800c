//! The results of expressions as JSON.

use super::budget::{Budget, Fault};
use super::constructed::JSON_PATCH;
use super::number::special;
use super::value::{Map, Value};
use super::{number, time};
use crate::value::DEEPEST;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Number, Value as Json};

/// Writes a value as JSON. What a value shares with itself is written out each time, so each part of it costs.
pub(super) fn write(value: &Value<'_>, budget: &mut Budget) -> Result<Json, Fault> {
    Writer { budget, depth: 0 }.value(value, None)
}

struct Writer<'w> {
    budget: &'w mut Budget,
    depth: usize,
}

impl Writer<'_> {
    /// `path` is the name that an object made here must have.
    fn value(&mut self, value: &Value<'_>, path: Option<&str>) -> Result<Json, Fault> {
        self.budget.spend(1)?;
        Ok(match value {
            Value::Null => Json::Null,
            Value::Bool(flag) => Json::Bool(*flag),
            Value::Int(int) => Json::from(*int),
            Value::Uint(uint) => Json::from(*uint),
            Value::Double(double) => self::double(*double),
            Value::Text(text) | Value::Type(text) => self.text(text)?,
            Value::Bytes(bytes) => {
                self.budget.traverse(bytes.len())?;
                Json::String(STANDARD.encode(bytes))
            }
            Value::Timestamp(at) => Json::String(at.to_string()),
            Value::Duration(nanos) => Json::String(time::show_duration(*nanos)),
            Value::Optional(None) => Json::Null,
            Value::Optional(Some(value)) => self.below(|writer| writer.value(value, path))?,
            Value::List(list) => {
                let items = self.below(|writer| list.iter().map(|item| writer.value(&item, path)).collect());
                Json::Array(items?)
            }
            Value::Map(map) => self.below(|writer| writer.map(map, path))?,
            Value::Foreign(foreign) => self.text(&foreign.show())?,
            Value::Constructed(made) => {
                if let Some(path) = path.filter(|path| **path != *made.name) {
                    let (name, rule) = (&*made.name, "which matches field name path from root Object type");
                    let wrong = format!("type mismatch: unexpected type name {name:?}, expected {path:?}, {rule}");
                    return Err(Fault::Failed(wrong.into()));
                }
                let fields = self.below(|writer| {
                    let mut out = serde_json::Map::new();
                    for (name, value) in &made.fields {
                        writer.budget.traverse(made.name.len() + name.len())?;
                        // An operation carries an object of any path.
                        let path = (*made.name != *JSON_PATCH).then(|| format!("{}.{}", &*made.name, &**name));
                        out.insert(name.to_string(), writer.value(value, path.as_deref())?);
                    }
                    Ok(out)
                });
                Json::Object(fields?)
            }
        })
    }

    fn below<T>(&mut self, write: impl FnOnce(&mut Self) -> Result<T, Fault>) -> Result<T, Fault> {
        if self.depth >= DEEPEST {
            return Err(Fault::Failed(format!("the result nests deeper than {DEEPEST} levels").into()));
        }
        self.depth += 1;
        let written = write(self);
        self.depth -= 1;
        written
    }

    fn text(&mut self, text: &str) -> Result<Json, Fault> {
        self.budget.traverse(text.len())?;
        Ok(Json::String(text.to_owned()))
    }

    fn map(&mut self, map: &Map<'_>, path: Option<&str>) -> Result<Json, Fault> {
        let mut out = serde_json::Map::new();
        for key in map.keys() {
            if let Some(value) = map.get(&key) {
                let name = key.show();
                self.budget.traverse(name.len())?;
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
    let name =
        || special(number, ["NaN", "Infinity", "-Infinity"]).map_or_else(|| number::general(number), str::to_owned);
    Number::from_f64(number).map_or_else(|| Json::String(name()), Json::Number)
}
