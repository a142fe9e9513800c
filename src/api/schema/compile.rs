//! From the facts of the types to [`Shape`]s, each type when it is first asked for.

use super::facts::{self, FieldFacts, TypeFacts};
use super::{Field, FieldRule, Fields, Shape, Struct};
use std::sync::OnceLock;

/// All built-in types.
#[derive(Debug)]
pub struct Definitions {
    types: Vec<(Shape, OnceLock<Struct>)>,
}

impl Definitions {
    /// The definitions, made once in a process.
    pub fn known() -> &'static Self {
        static KNOWN: OnceLock<Definitions> = OnceLock::new();
        KNOWN.get_or_init(|| {
            let types = facts::all().iter().enumerate();
            let shape = |(index, found)| (special(found).unwrap_or(Shape::Struct(index)), OnceLock::new());
            Self { types: types.map(shape).collect() }
        })
    }

    /// The struct at an index.
    pub fn get(&self, index: usize) -> Option<&Struct> {
        let (shape, known) = self.types.get(index)?;
        let found = facts::all().get(index).filter(|_| matches!(shape, Shape::Struct(_)))?;
        Some(known.get_or_init(|| self.compile(found)))
    }

    /// The shape of a definition.
    pub fn by_name(&self, name: &str) -> Option<&Shape> {
        self.types.get(facts::place(name)?).map(|(shape, _)| shape)
    }

    /// The shape of a kind's objects.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Shape> {
        self.types.get(facts::place_of_kind(group, version, kind)?).map(|(shape, _)| shape)
    }

    fn compile(&self, found: &TypeFacts) -> Struct {
        let fields = found.fields().map(|facts| Field {
            name: facts.name,
            shape: self.shape(found.package, facts.shape),
            required: facts.required(),
            keeps_zero: facts.pointer() || facts.written_empty(),
            by_value: !facts.pointer(),
            always_written: is_always_written(&facts),
            rule: FieldRule::of(&facts),
            facts,
        });
        Struct {
            name: found.definition(),
            fields: Fields::new(fields.collect()),
            atomic: found.word("map-type") == Some("atomic"),
        }
    }

    fn shape(&self, package: &str, word: &str) -> Shape {
        if let Some(items) = word.strip_prefix("[]") {
            return Shape::List(Box::new(self.shape(package, items)));
        }
        if let Some(values) = word.strip_prefix("{}") {
            return Shape::Map(Box::new(self.shape(package, values)));
        }
        match word {
            "string" => Shape::Text,
            "byte" => Shape::Bytes,
            "boolean" => Shape::Bool,
            "int32" | "integer" => Shape::Int32,
            "int64" => Shape::Int64,
            "double" | "number" => Shape::Number,
            _ => facts::reference(package, word).and_then(|name| self.by_name(&name)).cloned().unwrap_or(Shape::Any),
        }
    }
}

/// `omitempty` has no effect on a struct that is held by value, which includes times and quantities. Only `creationTimestamp` is
/// tagged `omitzero`.
fn is_always_written(field: &FieldFacts) -> bool {
    let is_struct = !field.shape.starts_with(['[', '{']) && facts::reference("", field.shape).is_some();
    field.written_empty() || is_struct && !field.pointer() && field.name != "creationTimestamp"
}

/// Types that are no objects with known fields.
fn special(found: &TypeFacts) -> Option<Shape> {
    Some(match found.name {
        "Quantity" => Shape::Quantity,
        "IntOrString" => Shape::IntOrString,
        "Time" => Shape::Time,
        "MicroTime" => Shape::MicroTime,
        "FieldsV1" | "RawExtension" | "JSON" | "Patch" => Shape::Any,
        "JSONSchemaPropsOrArray" | "JSONSchemaPropsOrBool" | "JSONSchemaPropsOrStringArray" => Shape::Any,
        _ => return None,
    })
}
