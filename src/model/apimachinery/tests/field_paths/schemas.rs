//! The built-in types and those of raftsman's own CRDs, and the steps from a value to its parts.

use raftsman_apimachinery::schema::{Definitions, Shape, facts};
use serde_json::Value;
use std::collections::HashMap;

type Fields = HashMap<String, Shape>;

/// One segment of a path.
#[derive(Clone, Copy)]
pub enum Step<'a> {
    /// A field of a struct, or an entry of a map.
    Field(&'a str),
    /// An item of a list.
    Item,
    /// `[…]` in a message, which is an item or an entry.
    Element,
}

pub struct Schemas {
    /// Indexed by [`Shape::Struct`]. The built-in types come first, at their own indexes.
    structs: Vec<Fields>,
    /// The shapes that a field with this name has in any struct.
    by_field: HashMap<String, Vec<Shape>>,
}

impl Schemas {
    pub fn new(crds: &[Value]) -> Self {
        let structs = (0..facts::all().len()).map(built_in_fields).collect();
        let mut schemas = Self { structs, by_field: HashMap::new() };

        for version in crds.iter().flat_map(|crd| crd["spec"]["versions"].as_array().unwrap()) {
            // `metadata` is the same in every kind, so the built-in types cover it.
            let mut root = version["schema"]["openAPIV3Schema"].clone();
            root["properties"].as_object_mut().unwrap().remove("metadata");
            schemas.add_custom(&root);
        }

        for (name, shape) in schemas.structs.iter().flatten() {
            let shapes = schemas.by_field.entry(name.clone()).or_default();
            if !shapes.contains(shape) {
                shapes.push(shape.clone());
            }
        }

        schemas
    }

    fn add_custom(&mut self, schema: &Value) -> Shape {
        if schema["x-kubernetes-preserve-unknown-fields"] == true {
            return Shape::Any;
        }

        match schema["type"].as_str() {
            Some("array") => Shape::List(Box::new(self.add_custom(&schema["items"]))),
            Some("object") if schema["additionalProperties"].is_object() => {
                Shape::Map(Box::new(self.add_custom(&schema["additionalProperties"])))
            }
            Some("object") => {
                let properties = schema["properties"].as_object().into_iter().flatten();
                let fields = properties.map(|(name, property)| (name.clone(), self.add_custom(property))).collect();

                self.structs.push(fields);
                Shape::Struct(self.structs.len() - 1)
            }
            Some("string") => Shape::Text,
            Some("boolean") => Shape::Bool,
            Some("integer") => Shape::Int64,
            Some("number") => Shape::Number,
            _ => Shape::IntOrString,
        }
    }

    /// The shapes that a step can lead to from any of `shapes`. [`Shape::Any`] may hold an object of any known type.
    pub fn step<'a>(&'a self, shapes: &[&'a Shape], step: Step<'_>) -> Vec<&'a Shape> {
        let mut reached = Vec::new();

        for &shape in shapes {
            match (shape, step) {
                (Shape::Struct(index), Step::Field(name)) => reached.extend(self.structs[*index].get(name)),
                (Shape::Any, Step::Field(name)) => reached.extend(self.by_field.get(name).into_iter().flatten()),
                (Shape::Any, Step::Item | Step::Element) => reached.push(shape),
                (Shape::Map(inner), Step::Field(_) | Step::Element)
                | (Shape::List(inner), Step::Item | Step::Element) => reached.push(&**inner),
                _ => {}
            }
        }

        reached.dedup();
        reached
    }
}

fn built_in_fields(index: usize) -> Fields {
    let fields = Definitions::global().get(index).into_iter().flat_map(|owner| owner.fields.as_slice());
    fields.map(|field| (field.name.to_owned(), field.shape.clone())).collect()
}
