//! The structural schema of a custom resource, parsed from `JSONSchemaProps`.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/structural.go`
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/convert.go`

use super::normalize::normalize_numbers;
use super::rules::Rule;
use super::validation::ValueValidation;
use raftsman_apimachinery::schema::{Definitions, ListKind, Shape};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

/// The schema that allows anything.
static ANY: LazyLock<Structural> =
    LazyLock::new(|| Structural { preserves_unknown: true, nullable: true, ..Structural::default() });

/// The `type` of a schema node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Type {
    /// No type is specified.
    #[default]
    Any,
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
    /// `x-kubernetes-int-or-string`.
    IntOrString,
}

impl Type {
    /// The name used in schemas.
    pub fn as_str(self) -> &'static str {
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

    pub(crate) fn parse(name: &str) -> Self {
        let all = [Self::Object, Self::Array, Self::String, Self::Integer, Self::Number, Self::Boolean];
        all.into_iter().find(|candidate| candidate.as_str() == name).unwrap_or_default()
    }
}

/// A schema node and its descendants.
#[derive(Debug, Clone, Default)]
pub struct Structural {
    pub kind: Type,
    /// `properties`.
    pub fields: BTreeMap<String, Structural>,
    /// `additionalProperties`.
    pub entries: Option<Box<Structural>>,
    /// `additionalProperties`, if it is a boolean. `entries` then allows anything.
    pub(super) allows_entries: Option<bool>,
    /// The schema of a list's items.
    pub items: Option<Box<Structural>>,
    pub nullable: bool,
    pub default: Option<Value>,
    /// `x-kubernetes-preserve-unknown-fields`: undeclared fields are not pruned.
    pub preserves_unknown: bool,
    /// Whether an ancestor has `x-kubernetes-preserve-unknown-fields`.
    pub(super) is_below_preserved: bool,
    /// A resource with apiVersion, kind and metadata: the root, or `x-kubernetes-embedded-resource`.
    pub embedded: bool,
    /// `x-kubernetes-list-type`.
    pub list: ListKind,
    /// `x-kubernetes-list-map-keys`.
    pub keys: Vec<String>,
    /// `x-kubernetes-map-type: atomic`: the object is owned and replaced as a whole.
    pub atomic: bool,
    pub validation: ValueValidation,
    /// Whether this node or a descendant has validation rules.
    pub has_rules: bool,
    /// Rules see only values whose type is fully declared. See [`Structural::for_validation`].
    pub(super) hides_untyped: bool,
    /// This node's rules as JSON. They are compiled into `rules` on first use.
    pub(super) raw_rules: Vec<Value>,
    pub(super) rules: OnceLock<Vec<Rule>>,
}

impl Structural {
    /// The root schema of a custom resource. Without one, any content is allowed.
    pub fn for_resource(json: Option<&Value>) -> Self {
        let mut schema = json.map(Self::from_json).unwrap_or_default();
        schema.preserves_unknown |= json.is_none();
        schema.kind = Type::Object;
        schema.embedded = true;
        // The request path determines apiVersion and kind, and metadata is validated like that of any kind.
        for field in ["apiVersion", "kind", "metadata"] {
            schema.fields.remove(field);
        }
        schema
    }

    /// The root schema of a CRD that is being written. As upstream, its rules may not use untyped values. A stored CRD
    /// may have such rules. They compile in the schema of [`Structural::for_resource`], or no object could be changed.
    pub fn for_validation(json: &Value) -> Self {
        let mut schema = Self::from_json(json);
        schema.kind = Type::Object;
        schema.embedded = true;
        schema.declare_names();
        schema.hide_untyped();

        schema
    }

    /// The root schema's constraints on `metadata`. Only `name` and `generateName` may be restricted.
    pub fn for_metadata(json: &Value) -> Self {
        let mut schema = Self::from_json(json.at("properties.metadata"));
        schema.fields.retain(|name, _| name == "name" || name == "generateName");
        schema
    }

    /// Parses a `JSONSchemaProps`.
    pub fn from_json(json: &Value) -> Self {
        let child = |field: &str| {
            json.get(field).filter(|inner| inner.is_object()).map(|inner| Box::new(Self::from_json(inner)))
        };
        let flag = |field: &str| json.get(field).and_then(Value::as_bool).unwrap_or(false);

        let keys =
            json.list("x-kubernetes-list-map-keys").iter().filter_map(Value::as_str).map(str::to_owned).collect();
        let raw_rules = json.list("x-kubernetes-validations").to_vec();
        let fields = json.map("properties").into_iter().flatten();

        let list = match json.text("x-kubernetes-list-type") {
            "set" => ListKind::Set,
            // The keys are stored in `keys`.
            "map" => ListKind::Map(&[]),
            _ => ListKind::Atomic,
        };
        let allows_entries = json.get("additionalProperties").and_then(Value::as_bool);

        let mut schema = Self {
            kind: if flag("x-kubernetes-int-or-string") { Type::IntOrString } else { Type::parse(json.text("type")) },
            fields: fields.map(|(name, field)| (name.clone(), Self::from_json(field))).collect(),
            entries: child("additionalProperties").or_else(|| allows_entries.map(|_| Box::new(ANY.clone()))),
            allows_entries,
            items: child("items"),
            nullable: flag("nullable"),
            default: json.get("default").cloned(),
            preserves_unknown: flag("x-kubernetes-preserve-unknown-fields"),
            is_below_preserved: false,
            embedded: flag("x-kubernetes-embedded-resource"),
            list,
            keys,
            atomic: json.text("x-kubernetes-map-type") == "atomic",
            validation: ValueValidation::from_json(json),
            has_rules: false,
            hides_untyped: false,
            raw_rules,
            rules: OnceLock::new(),
        };

        if let Some(default) = &mut schema.default {
            normalize_numbers(default);
        }
        if schema.preserves_unknown {
            schema.preserve_unknown_in_items();
            schema.mark_below_preserved();
        }
        if schema.embedded {
            schema.declare_names();
        }

        let mut children = schema.fields.values().chain(schema.items.as_deref()).chain(schema.entries.as_deref());
        schema.has_rules = !schema.raw_rules.is_empty() || children.any(|inner| inner.has_rules);

        schema
    }

    /// `x-kubernetes-preserve-unknown-fields` on a list holds for its items, but not inside their declared fields.
    fn preserve_unknown_in_items(&mut self) {
        if let Some(items) = &mut self.items {
            items.preserves_unknown = true;
            items.preserve_unknown_in_items();
        }
    }

    fn children_mut(&mut self) -> impl Iterator<Item = &mut Self> {
        self.fields.values_mut().chain(self.items.as_deref_mut()).chain(self.entries.as_deref_mut())
    }

    fn mark_below_preserved(&mut self) {
        for child in self.children_mut().filter(|child| !child.is_below_preserved) {
            child.is_below_preserved = true;
            child.mark_below_preserved();
        }
    }

    fn hide_untyped(&mut self) {
        self.hides_untyped = true;
        self.children_mut().for_each(Self::hide_untyped);
    }

    /// Rules may read the name of a resource even if its `metadata` is declared without one.
    fn declare_names(&mut self) {
        let Some(metadata) = self.fields.get_mut("metadata") else { return };

        for name in ["name", "generateName"] {
            metadata.fields.entry(name.to_owned()).or_insert_with(|| Self { kind: Type::String, ..Self::default() });
        }
    }

    /// Whether the type of the value is declared, and that of its items or entries too.
    pub(super) fn is_typed(&self) -> bool {
        let entries = self.entries.as_deref().filter(|_| self.allows_entries.is_none());
        self.kind != Type::Any && self.items.as_deref().or(entries).is_none_or(Self::is_typed)
    }

    /// This node's compiled rules.
    pub(super) fn rules(&self) -> &[Rule] {
        self.rules.get_or_init(|| Rule::compile_all(self, &self.raw_rules))
    }

    /// The schema of a field in an apply configuration. `None` if the field may not be applied.
    pub fn field(&self, name: &str) -> Option<&Self> {
        let declared = self.fields.get(name).or(self.entries.as_deref());

        // Upstream allows more undeclared fields than it keeps: they are pruned when the object is stored.
        let has_no_fields = self.fields.is_empty() && !self.embedded;
        let is_open = has_no_fields || self.preserves_unknown || self.is_below_preserved;

        declared.or_else(|| is_open.then(|| &*ANY))
    }

    /// The shape of `apiVersion`, `kind` or `metadata`, if this node is a resource.
    pub fn embedded_field(&self, name: &str) -> Option<&'static Shape> {
        match name {
            "apiVersion" | "kind" if self.embedded => Some(&Shape::Text),
            "metadata" if self.embedded => object_meta_shape(),
            _ => None,
        }
    }
}

pub(super) fn object_meta_shape() -> Option<&'static Shape> {
    Definitions::global().by_name("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta")
}
