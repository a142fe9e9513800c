//! Lazily compiles type metadata into [`Shape`]s.

use super::facts::{self, FieldFacts, TypeFacts};
use super::{Field, FieldRule, Fields, Shape, Struct};
use std::sync::OnceLock;

/// All built-in types.
#[derive(Debug)]
pub struct Definitions {
    types: Vec<(Shape, OnceLock<Struct>)>,
}

impl Definitions {
    /// Returns the process-wide instance.
    pub fn global() -> &'static Self {
        static DEFINITIONS: OnceLock<Definitions> = OnceLock::new();
        DEFINITIONS.get_or_init(|| {
            let types = facts::all().iter().enumerate();
            let shape =
                |(index, type_facts)| (special_shape(type_facts).unwrap_or(Shape::Struct(index)), OnceLock::new());
            Self { types: types.map(shape).collect() }
        })
    }

    pub fn get(&self, index: usize) -> Option<&Struct> {
        let (shape, compiled) = self.types.get(index)?;
        let type_facts = facts::all().get(index).filter(|_| matches!(shape, Shape::Struct(_)))?;
        Some(compiled.get_or_init(|| self.compile(type_facts)))
    }

    pub fn by_name(&self, name: &str) -> Option<&Shape> {
        self.types.get(facts::index_of(name)?).map(|(shape, _)| shape)
    }

    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Shape> {
        self.types.get(facts::index_of_kind(group, version, kind)?).map(|(shape, _)| shape)
    }

    fn compile(&self, type_facts: &TypeFacts) -> Struct {
        let fields = type_facts.fields().map(|facts| Field {
            name: facts.name,
            shape: self.shape(type_facts.package, facts.shape),
            required: facts.is_required(),
            keeps_zero: facts.is_pointer() || facts.is_written_when_empty(),
            by_value: !facts.is_pointer(),
            always_written: is_always_written(&facts),
            rule: FieldRule::from_facts(&facts),
            facts,
        });

        Struct {
            name: type_facts.definition(),
            fields: Fields::new(fields.collect()),
            atomic: type_facts.attribute("map-type") == Some("atomic"),
        }
    }

    fn shape(&self, package: &str, type_expr: &str) -> Shape {
        if let Some(items) = type_expr.strip_prefix("[]") {
            return Shape::List(Box::new(self.shape(package, items)));
        }
        if let Some(values) = type_expr.strip_prefix("{}") {
            return Shape::Map(Box::new(self.shape(package, values)));
        }

        match type_expr {
            "string" => Shape::Text,
            "byte" => Shape::Bytes,
            "boolean" => Shape::Bool,
            "int32" | "integer" => Shape::Int32,
            "int64" => Shape::Int64,
            "double" | "number" => Shape::Number,
            _ => {
                facts::reference(package, type_expr).and_then(|name| self.by_name(&name)).cloned().unwrap_or(Shape::Any)
            }
        }
    }
}

/// `omitempty` has no effect on a struct that is held by value, which includes times and quantities. Only `creationTimestamp` is
/// tagged `omitzero`.
fn is_always_written(field: &FieldFacts) -> bool {
    let is_struct = !field.shape.starts_with(['[', '{']) && facts::reference("", field.shape).is_some();
    field.is_written_when_empty() || is_struct && !field.is_pointer() && field.name != "creationTimestamp"
}

/// Returns the shape of types that are not structs in JSON.
fn special_shape(type_facts: &TypeFacts) -> Option<Shape> {
    Some(match type_facts.name {
        "Quantity" => Shape::Quantity,
        "IntOrString" => Shape::IntOrString,
        "Time" => Shape::Time,
        "MicroTime" => Shape::MicroTime,
        "FieldsV1" | "RawExtension" | "JSON" | "Patch" => Shape::Any,
        "JSONSchemaPropsOrArray" | "JSONSchemaPropsOrBool" | "JSONSchemaPropsOrStringArray" => Shape::Any,
        _ => return None,
    })
}
