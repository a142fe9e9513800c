//! The schema of a custom kind (`JSONSchemaProps`), read once.

use super::limits::Limits;
use super::rules::Rule;
use crate::schema::{Definitions, ListKind, Shape};
use crate::value::At;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

/// The schema that says nothing.
static ANY: LazyLock<Structural> = LazyLock::new(|| Structural { preserves_unknown: true, ..Structural::default() });

/// What may stand at a place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Type {
    /// The schema does not say.
    #[default]
    Any,
    /// `object`.
    Object,
    /// `array`.
    Array,
    /// `string`.
    String,
    /// `integer`.
    Integer,
    /// `number`.
    Number,
    /// `boolean`.
    Boolean,
    /// `x-kubernetes-int-or-string`.
    IntOrString,
}

impl Type {
    /// As schemas write it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Any => "",
            Self::Object => "object",
            Self::Array => "array",
            Self::String => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
            Self::IntOrString => "integer,string",
        }
    }

    fn parse(word: &str) -> Self {
        let all = [Self::Object, Self::Array, Self::String, Self::Integer, Self::Number, Self::Boolean];
        all.into_iter().find(|one| one.word() == word).unwrap_or_default()
    }
}

/// What a schema says of one place, and of what is below it.
#[derive(Debug, Clone, Default)]
pub struct Structural {
    /// The type of the value.
    pub kind: Type,
    /// `properties`.
    pub fields: BTreeMap<String, Structural>,
    /// `additionalProperties`: the schema of entries whose names are free.
    pub entries: Option<Box<Structural>>,
    /// The schema of a list's items.
    pub items: Option<Box<Structural>>,
    /// Null is a value.
    pub nullable: bool,
    /// What is filled in where nothing is said.
    pub default: Option<Value>,
    /// Fields that the schema does not name stay (`x-kubernetes-preserve-unknown-fields`).
    pub preserves_unknown: bool,
    /// A whole object, with apiVersion, kind and metadata (`x-kubernetes-embedded-resource`, and the object itself).
    pub embedded: bool,
    /// Who owns what of a list.
    pub list: ListKind,
    /// The fields that tell a list's items from each other.
    pub keys: Vec<String>,
    /// An object that is owned and replaced as one value.
    pub atomic: bool,
    /// What values must be like.
    pub limits: Limits,
    /// Rules stand here or below.
    pub has_rules: bool,
    /// The rules of this place as they are written, and compiled once they are needed.
    pub(super) texts: Vec<Value>,
    pub(super) rules: OnceLock<Vec<Rule>>,
}

impl Structural {
    /// The schema of a kind's objects. Without one, anything may stand in them.
    pub fn of_objects(json: Option<&Value>) -> Self {
        let mut schema = json.map(Self::read).unwrap_or_default();
        schema.preserves_unknown |= json.is_none();
        schema.kind = Type::Object;
        schema.embedded = true;
        // They are what the path says, and metadata is judged as that of every kind.
        for field in ["apiVersion", "kind", "metadata"] {
            schema.fields.remove(field);
        }
        schema
    }

    /// What the schema of a kind's objects says of their `metadata`: it may limit `name` and `generateName`.
    pub fn of_names(json: &Value) -> Self {
        let mut schema = Self::read(json.at("properties.metadata"));
        schema.fields.retain(|name, _| name == "name" || name == "generateName");
        schema
    }

    /// Reads a `JSONSchemaProps`.
    pub fn read(json: &Value) -> Self {
        let within =
            |field: &str| json.get(field).filter(|inner| inner.is_object()).map(|inner| Box::new(Self::read(inner)));
        let flag = |field: &str| json.get(field).and_then(Value::as_bool).unwrap_or(false);
        let keys =
            json.list("x-kubernetes-list-map-keys").iter().filter_map(Value::as_str).map(str::to_owned).collect();
        let texts = json.list("x-kubernetes-validations").to_vec();
        let fields = json.map("properties").into_iter().flatten();
        let list = match json.text("x-kubernetes-list-type") {
            "set" => ListKind::Set,
            // Its keys are the schema's own.
            "map" => ListKind::Map(&[]),
            _ => ListKind::Atomic,
        };
        let mut schema = Self {
            kind: if flag("x-kubernetes-int-or-string") { Type::IntOrString } else { Type::parse(json.text("type")) },
            fields: fields.map(|(name, field)| (name.clone(), Self::read(field))).collect(),
            // `true` is a schema that says nothing.
            entries: within("additionalProperties").or_else(|| {
                flag("additionalProperties").then(|| Box::new(Self { preserves_unknown: true, ..Self::default() }))
            }),
            items: within("items"),
            nullable: flag("nullable"),
            default: json.get("default").cloned(),
            preserves_unknown: flag("x-kubernetes-preserve-unknown-fields"),
            embedded: flag("x-kubernetes-embedded-resource"),
            list,
            keys,
            atomic: json.text("x-kubernetes-map-type") == "atomic",
            limits: Limits::read(json),
            has_rules: false,
            texts,
            rules: OnceLock::new(),
        };
        let mut below = schema.fields.values().chain(schema.items.as_deref()).chain(schema.entries.as_deref());
        schema.has_rules = !schema.texts.is_empty() || below.any(|inner| inner.has_rules);
        schema
    }

    /// The rules of this place.
    pub(super) fn rules(&self) -> &[Rule] {
        self.rules.get_or_init(|| Rule::all(self, &self.texts))
    }

    /// What is known of a field's values: by its name, or as of every entry. `None`: the schema does not name it.
    pub fn field(&self, name: &str) -> Option<&Self> {
        let named = self.fields.get(name).or(self.entries.as_deref());
        // What nothing is said of may hold anything.
        named.or_else(|| (self.preserves_unknown || self.kind == Type::Any).then(|| &*ANY))
    }

    /// The schema of the field that a path such as `.spec.a['b.c']` names; `None` if there is none, or it is no such path.
    pub fn by_path(&self, path: &str) -> Option<&Self> {
        let (mut schema, mut rest) = (self, path);
        while !rest.is_empty() {
            let name;
            (name, rest) = match rest.strip_prefix('.') {
                Some(after) => after.split_at(after.find(['.', '[']).unwrap_or(after.len())),
                None => rest.strip_prefix("['")?.split_once("']")?,
            };
            if schema.embedded_field(name).is_some() {
                return Some(&*ANY);
            }
            schema = schema.fields.get(name).or(schema.entries.as_deref())?;
        }
        Some(schema)
    }

    /// The type of a field that every whole object has.
    pub fn embedded_field(&self, name: &str) -> Option<&'static Shape> {
        match name {
            "apiVersion" | "kind" if self.embedded => Some(&Shape::Text),
            "metadata" if self.embedded => metadata(),
            _ => None,
        }
    }
}

/// The type of every object's metadata.
pub(super) fn metadata() -> Option<&'static Shape> {
    Definitions::known().by_name("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta")
}
