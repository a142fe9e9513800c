//! Schema lookup for field management: whether a value is atomic or granular, and how list items are keyed.

use crate::crd::{Structural, Type};
use crate::kind::{Schema, Strategy};
use crate::registry;
use crate::unset_fields::zero_value;
use raftsman_apimachinery::schema::{Field, FieldRule, ListKind, Shape, key_default};
use serde_json::Value;
use std::collections::HashMap;
use std::fmt::Write as _;

/// A position in the schema of a kind.
#[derive(Clone, Copy)]
pub(super) enum SchemaNode<'a> {
    /// A built-in type, with the merge rule of the field that holds it.
    BuiltIn(&'static Shape, Option<&'static FieldRule>),
    /// A CRD schema.
    Custom(&'a Structural),
}

/// The unit of ownership of a value.
pub(super) enum Granularity<'a> {
    Atomic,
    /// Each field or map entry is owned separately.
    Fields,
    /// Each list item is owned separately, identified by these keys.
    Items(ListKeys<'a>),
}

/// The JSON type that a configuration must have at a schema node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpectedType {
    Any,
    Map,
    List,
    Text,
    Number,
    Bool,
    Scalar,
}

static ANY: Shape = Shape::Any;

impl<'a> SchemaNode<'a> {
    pub fn root(kind: &'a dyn Strategy) -> Self {
        match kind.schema() {
            Schema::BuiltIn(shape) => Self::BuiltIn(shape, None),
            Schema::Custom(schema) => Self::Custom(schema),
        }
    }

    /// Where the schema is untyped, the granularity is deduced from `value`.
    pub fn granularity(self, value: &Value) -> Granularity<'a> {
        let (shape, rule) = match self {
            Self::BuiltIn(shape, rule) => (shape, rule),
            Self::Custom(schema) => return custom_granularity(schema, value),
        };

        let kind = rule.map_or(ListKind::Untagged, |rule| rule.list);
        match (shape, kind) {
            (Shape::Struct(index), _) => match registry::definitions().get(*index) {
                Some(definition) if !definition.atomic || kind == ListKind::GranularMap => Granularity::Fields,
                _ => Granularity::Atomic,
            },
            (Shape::Map(_), kind) if kind != ListKind::AtomicMap => Granularity::Fields,
            (Shape::List(item), ListKind::Map(names)) => {
                Granularity::Items(ListKeys { built_in: names, item_shape: Some(&**item), ..ListKeys::default() })
            }
            (Shape::List(_), ListKind::Set) => Granularity::Items(ListKeys::default()),
            _ => Granularity::Atomic,
        }
    }

    /// Returns the schema of a field or map entry, or `None` if the field is not declared.
    pub fn field(self, name: &str) -> Option<Self> {
        match self {
            Self::BuiltIn(Shape::Struct(index), _) => {
                let field = registry::definitions().get(*index)?.fields.get(name)?;
                Some(Self::BuiltIn(&field.shape, field.rule))
            }
            Self::BuiltIn(Shape::Map(inner), _) => Some(Self::BuiltIn(inner, None)),
            Self::BuiltIn(..) => Some(Self::BuiltIn(&ANY, None)),
            Self::Custom(schema) => match (schema.embedded_field(name), schema.field(name)) {
                (Some(shape), _) => Some(Self::BuiltIn(shape, None)),
                (None, Some(field)) => Some(Self::Custom(field)),
                (None, None) => None,
            },
        }
    }

    /// The fields of a built-in struct that upstream writes even when they are unset.
    pub fn always_written_fields(self) -> impl Iterator<Item = &'static Field> {
        let definition = match self {
            Self::BuiltIn(Shape::Struct(index), _) => registry::definitions().get(*index),
            _ => None,
        };

        definition.into_iter().flat_map(|definition| definition.fields.as_slice()).filter(|field| field.always_written)
    }

    /// What upstream writes for a field that an object lacks.
    pub fn unset_value(self, name: &str) -> Option<&'static Value> {
        let Self::BuiltIn(Shape::Struct(index), _) = self else { return None };
        let field = registry::definitions().get(*index)?.fields.get(name)?;

        field.always_written.then(|| zero_value(field))
    }

    /// Whether any key is a declared field.
    pub fn is_struct(self) -> bool {
        match self {
            Self::BuiltIn(shape, _) => matches!(shape, Shape::Struct(_)),
            Self::Custom(schema) => schema.embedded || !schema.fields.is_empty(),
        }
    }

    /// Whether a key is a declared field rather than an arbitrary map key.
    pub fn declares(self, name: &str) -> bool {
        match self {
            Self::BuiltIn(shape, _) => matches!(shape, Shape::Struct(_)),
            Self::Custom(schema) => schema.fields.contains_key(name) || schema.embedded_field(name).is_some(),
        }
    }

    pub fn item(self) -> Self {
        match self {
            Self::BuiltIn(Shape::List(items), _) => Self::BuiltIn(items, None),
            Self::Custom(Structural { items: Some(items), .. }) => Self::Custom(items),
            _ => Self::BuiltIn(&ANY, None),
        }
    }

    pub fn expected_type(self) -> ExpectedType {
        match self {
            Self::BuiltIn(shape, _) => match shape {
                Shape::Any | Shape::IntOrString => ExpectedType::Any,
                Shape::Struct(_) | Shape::Map(_) => ExpectedType::Map,
                Shape::List(_) => ExpectedType::List,
                Shape::Text | Shape::Bytes => ExpectedType::Text,
                Shape::Int32 | Shape::Int64 | Shape::Number => ExpectedType::Number,
                Shape::Bool => ExpectedType::Bool,
                Shape::Time | Shape::MicroTime | Shape::Quantity => ExpectedType::Scalar,
            },
            Self::Custom(schema) => match schema.kind {
                // Validation reports a wrong type of these as the client's error.
                Type::Any | Type::IntOrString => ExpectedType::Any,
                Type::Object => ExpectedType::Map,
                Type::Array => ExpectedType::List,
                Type::String if matches!(schema.validation.format(), "" | "byte") => ExpectedType::Text,
                Type::String => ExpectedType::Scalar,
                Type::Integer | Type::Number => ExpectedType::Number,
                Type::Boolean => ExpectedType::Bool,
            },
        }
    }
}

/// Upstream's defaults for CRD schemas: maps are granular and lists are atomic.
fn custom_granularity<'a>(schema: &'a Structural, value: &Value) -> Granularity<'a> {
    match schema.kind {
        Type::Object if !schema.atomic => Granularity::Fields,
        Type::Any if value.is_object() || value.is_null() => Granularity::Fields,
        Type::Array => match &schema.list {
            ListKind::Set => Granularity::Items(ListKeys::default()),
            ListKind::Map(_) => Granularity::Items(ListKeys {
                custom: &schema.keys,
                items: schema.items.as_deref(),
                ..ListKeys::default()
            }),
            _ => Granularity::Atomic,
        },
        _ => Granularity::Atomic,
    }
}

/// The empty string, if that is the default of this field of a built-in type.
fn empty_default(shape: &Shape, name: &str) -> Option<&'static Value> {
    static EMPTY: Value = Value::String(String::new());

    let Shape::Struct(index) = shape else { return None };
    let field = registry::definitions().get(*index)?.fields.get(name)?;
    (field.facts.attribute("default") == Some("\"\"")).then_some(&EMPTY)
}

/// The key fields of an associative list. Empty for a set, whose scalars are their own keys.
#[derive(Clone, Copy, Default)]
pub(super) struct ListKeys<'a> {
    /// The key fields of a built-in type's list.
    built_in: &'a [&'static str],
    /// The built-in item type, which supplies key defaults.
    item_shape: Option<&'a Shape>,
    /// The key fields of a list in a CRD.
    custom: &'a [String],
    /// The CRD's item schema, which supplies key defaults.
    items: Option<&'a Structural>,
}

impl<'a> ListKeys<'a> {
    fn names(self) -> impl Iterator<Item = &'a str> {
        let built_in: &'a [&'a str] = self.built_in;
        built_in.iter().copied().chain(self.custom.iter().map(String::as_str))
    }

    fn is_set(self) -> bool {
        self.built_in.is_empty() && self.custom.is_empty()
    }

    fn values<'b>(self, item: &'b Value) -> impl Iterator<Item = Option<&'b Value>>
    where
        'a: 'b,
    {
        let keys: ListKeys<'b> = self;
        let scalar = keys.is_set().then_some(Some(item));
        scalar.into_iter().chain(keys.names().map(move |key| item.get(key).or_else(|| keys.default_of(key))))
    }

    /// The default for a key field that an item omits.
    fn default_of(self, key: &str) -> Option<&'a Value> {
        match self.items {
            Some(items) => items.fields.get(key)?.default.as_ref(),
            None => key_default(key).or_else(|| empty_default(self.item_shape?, key)),
        }
    }

    /// Returns an error if the item has no usable key.
    pub fn key_error(self, item: &Value) -> Option<String> {
        match item {
            Value::Object(_) if self.is_set() => {
                Some("associative list without keys has an element that's a map type".to_owned())
            }
            Value::Array(_) if self.is_set() => {
                Some("not supported: associative list with lists as elements".to_owned())
            }
            Value::Null if self.is_set() => {
                Some("associative list without keys has an element that's an explicit null".to_owned())
            }
            _ if self.is_set() => None,
            Value::Object(_) if self.values(item).flatten().next().is_none() => Some(format!(
                "associative list with keys has an element that omits all key fields {:?} (and doesn't have default values for any key fields)",
                self.names().collect::<Vec<_>>()
            )),
            Value::Object(_) => None,
            Value::Null => Some("associative list with keys may not have a null element".to_owned()),
            _ => Some("associative list with keys may not have non-map elements".to_owned()),
        }
    }

    pub fn path_element(self, item: &Value) -> String {
        if self.is_set() {
            return format!("v:{item}");
        }

        let pairs = self.names().zip(self.values(item));
        let mut keys: Vec<(&str, &Value)> = pairs.filter_map(|(key, value)| Some((key, value?))).collect();
        keys.sort_unstable_by_key(|(key, _)| *key);

        let mut path_element = String::with_capacity(64);
        path_element.push_str("k:{");
        for (key, value) in keys {
            let comma = if path_element.len() > 3 { "," } else { "" };
            let _ = write!(path_element, "{comma}{}:{value}", Value::from(key));
        }
        path_element.push('}');

        path_element
    }
}

/// A list in which items are looked up by their keys.
pub(super) struct Items<'a> {
    keys: ListKeys<'a>,
    list: &'a [Value],
    /// The first index of each key. Only built for lists longer than [`MAX_LINEAR_SCAN`].
    index: HashMap<Vec<Option<&'a Value>>, usize>,
}

const MAX_LINEAR_SCAN: usize = 16;

impl<'a> Items<'a> {
    pub fn new(keys: ListKeys<'a>, list: &'a [Value]) -> Self {
        let mut index = HashMap::new();
        if list.len() > MAX_LINEAR_SCAN {
            for (at, item) in list.iter().enumerate() {
                index.entry(keys.values(item).collect()).or_insert(at);
            }
        }
        Self { keys, list, index }
    }

    /// Groups the items by key. Each group is at the index of its first item; the other groups are empty.
    pub fn groups(&self) -> Vec<Vec<&'a Value>> {
        let mut groups = vec![Vec::new(); self.list.len()];
        for item in self.list {
            if let Some(group) = self.find(item).and_then(|first| groups.get_mut(first)) {
                group.push(item);
            }
        }

        groups
    }

    /// Returns the index of the first item with the same key.
    pub fn find(&self, item: &Value) -> Option<usize> {
        if self.list.len() > MAX_LINEAR_SCAN {
            let key: Vec<Option<&Value>> = self.keys.values(item).collect();
            return self.index.get(&key).copied();
        }
        self.list.iter().position(|candidate| self.keys.values(candidate).eq(self.keys.values(item)))
    }
}
