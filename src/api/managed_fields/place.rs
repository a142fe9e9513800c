//! How ownership sees the values of an object: as one, or by their fields or items.

use crate::custom::{Structural, Type};
use crate::kind::{Schema, Strategy};
use crate::registry;
use crate::schema::{FieldRule, ListKind, Shape, key_default};
use serde_json::Value;
use std::collections::HashMap;
use std::fmt::Write as _;

/// A place in objects of a kind.
#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
    /// Of a built-in type, and how the field merges that holds it.
    Known(&'static Shape, Option<&'static FieldRule>),
    /// Of a custom kind.
    Custom(&'a Structural),
}

/// What is owned at a place.
pub(super) enum Parts<'a> {
    /// The value as a whole.
    Whole,
    /// Each field or entry by itself.
    Fields,
    /// Each item by itself, told from the others in this way.
    Items(Keys<'a>),
}

/// What a configuration may hold at a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    Anything,
    Map,
    List,
    Text,
    Number,
    Bool,
    Scalar,
}

static ANY: Shape = Shape::Any;

impl<'a> Place<'a> {
    /// The whole object.
    pub fn root(kind: &'a dyn Strategy) -> Self {
        match kind.schema() {
            Schema::BuiltIn(shape) => Self::Known(shape, None),
            Schema::Custom(schema) => Self::Custom(schema),
        }
    }

    /// What is owned here. Where the type says nothing, it goes by a value that stands here.
    pub fn parts(self, value: &Value) -> Parts<'a> {
        let (shape, rule) = match self {
            Self::Known(shape, rule) => (shape, rule),
            Self::Custom(schema) => return custom_parts(schema, value),
        };
        let kind = rule.map_or(ListKind::Untagged, |rule| rule.list);
        match (shape, kind) {
            (Shape::Struct(index), _) => match registry::definitions().get(*index) {
                Some(found) if !found.atomic => Parts::Fields,
                _ => Parts::Whole,
            },
            (Shape::Map(_), kind) if kind != ListKind::AtomicMap => Parts::Fields,
            (Shape::List(_), ListKind::Map(names)) => Parts::Items(Keys { built_in: names, ..Keys::default() }),
            (Shape::List(_), ListKind::Set) => Parts::Items(Keys::default()),
            _ => Parts::Whole,
        }
    }

    /// A field of the type here, or an entry of the map here; `None` if the type has no such field.
    pub fn field(self, name: &str) -> Option<Self> {
        match self {
            Self::Known(Shape::Struct(index), _) => {
                let field = registry::definitions().get(*index)?.fields.get(name)?;
                Some(Self::Known(&field.shape, field.rule))
            }
            Self::Known(Shape::Map(inner), _) => Some(Self::Known(inner, None)),
            Self::Known(..) => Some(Self::Known(&ANY, None)),
            Self::Custom(schema) => match (schema.embedded_field(name), schema.field(name)) {
                (Some(shape), _) => Some(Self::Known(shape, None)),
                (None, Some(field)) => Some(Self::Custom(field)),
                (None, None) => None,
            },
        }
    }

    /// Its fields have names of the type's own, not those that somebody gave them.
    pub fn is_struct(self) -> bool {
        match self {
            Self::Known(shape, _) => matches!(shape, Shape::Struct(_)),
            Self::Custom(schema) => schema.embedded || !schema.fields.is_empty(),
        }
    }

    /// An item of the list here.
    pub fn item(self) -> Self {
        match self {
            Self::Known(Shape::List(items), _) => Self::Known(items, None),
            Self::Custom(Structural { items: Some(items), .. }) => Self::Custom(items),
            _ => Self::Known(&ANY, None),
        }
    }

    /// What a configuration may hold here.
    pub fn expected(self) -> Expected {
        match self {
            Self::Known(shape, _) => match shape {
                Shape::Any => Expected::Anything,
                Shape::Struct(_) | Shape::Map(_) => Expected::Map,
                Shape::List(_) => Expected::List,
                Shape::Text | Shape::Bytes | Shape::Time | Shape::MicroTime => Expected::Text,
                Shape::Int32 | Shape::Int64 | Shape::Number => Expected::Number,
                Shape::Bool => Expected::Bool,
                Shape::IntOrString | Shape::Quantity => Expected::Scalar,
            },
            Self::Custom(schema) => match schema.kind {
                Type::Any => Expected::Anything,
                Type::Object => Expected::Map,
                Type::Array => Expected::List,
                Type::String => Expected::Text,
                Type::Integer | Type::Number => Expected::Number,
                Type::Boolean => Expected::Bool,
                Type::IntOrString => Expected::Scalar,
            },
        }
    }
}

/// Upstream's rules for schemas of custom kinds: maps are owned by their entries and lists as a whole, unless they say otherwise.
fn custom_parts<'a>(schema: &'a Structural, value: &Value) -> Parts<'a> {
    match schema.kind {
        Type::Object if !schema.atomic => Parts::Fields,
        Type::Any if value.is_object() => Parts::Fields,
        Type::Array => match &schema.list {
            ListKind::Set => Parts::Items(Keys::default()),
            ListKind::Map(_) => {
                Parts::Items(Keys { built_in: &[], custom: &schema.keys, items: schema.items.as_deref() })
            }
            _ => Parts::Whole,
        },
        _ => Parts::Whole,
    }
}

/// The fields that tell a list's items from each other; none for a set of scalars, which are told by themselves.
#[derive(Clone, Copy, Default)]
pub(super) struct Keys<'a> {
    /// The key fields of a built-in type's list.
    built_in: &'a [&'static str],
    /// The key fields of a custom kind's list.
    custom: &'a [String],
    /// The schema of a custom kind's items, which has their defaults.
    items: Option<&'a Structural>,
}

impl<'a> Keys<'a> {
    fn names(self) -> impl Iterator<Item = &'a str> {
        let built_in: &'a [&'a str] = self.built_in;
        built_in.iter().copied().chain(self.custom.iter().map(String::as_str))
    }

    fn is_set(self) -> bool {
        self.built_in.is_empty() && self.custom.is_empty()
    }

    fn of<'b>(self, item: &'b Value) -> impl Iterator<Item = Option<&'b Value>>
    where
        'a: 'b,
    {
        let keys: Keys<'b> = self;
        let own = keys.is_set().then_some(Some(item));
        own.into_iter().chain(keys.names().map(move |key| item.get(key).or_else(|| keys.default_of(key))))
    }

    /// What a key is where an item does not say.
    fn default_of(self, key: &str) -> Option<&'a Value> {
        match self.items {
            Some(items) => items.fields.get(key)?.default.as_ref(),
            None => key_default(key),
        }
    }

    /// What is wrong with an item that cannot be told from the others.
    pub fn fault(self, item: &Value) -> Option<String> {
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
            Value::Object(_) if self.of(item).flatten().next().is_none() => Some(format!(
                "associative list with keys has an element that omits all key fields {:?} (and doesn't have default values for any key fields)",
                self.names().collect::<Vec<_>>()
            )),
            Value::Object(_) => None,
            Value::Null => Some("associative list with keys may not have a null element".to_owned()),
            _ => Some("associative list with keys may not have non-map elements".to_owned()),
        }
    }

    /// The step that leads to an item.
    pub fn step(self, item: &Value) -> String {
        if self.is_set() {
            return format!("v:{item}");
        }
        let found = self.names().zip(self.of(item));
        let mut keys: Vec<(&str, &Value)> = found.filter_map(|(key, value)| Some((key, value?))).collect();
        keys.sort_unstable_by_key(|(key, _)| *key);
        let mut step = String::with_capacity(64);
        step.push_str("k:{");
        for (key, value) in keys {
            let comma = if step.len() > 3 { "," } else { "" };
            let _ = write!(step, "{comma}{}:{value}", Value::from(key));
        }
        step.push('}');
        step
    }
}

/// A list in which items are looked up by their keys.
pub(super) struct Items<'a> {
    keys: Keys<'a>,
    list: &'a [Value],
    /// The first place of each item, for lists that are too long to be walked for each.
    index: HashMap<Vec<Option<&'a Value>>, usize>,
}

/// Longer lists get an index.
const WALKED_MOST: usize = 16;

impl<'a> Items<'a> {
    pub fn new(keys: Keys<'a>, list: &'a [Value]) -> Self {
        let mut index = HashMap::new();
        if list.len() > WALKED_MOST {
            for (at, item) in list.iter().enumerate() {
                index.entry(keys.of(item).collect()).or_insert(at);
            }
        }
        Self { keys, list, index }
    }

    /// The items, without those whose keys stood before.
    pub fn firsts(&self) -> impl Iterator<Item = &'a Value> {
        self.list.iter().enumerate().filter(|(at, item)| self.find(item) == Some(*at)).map(|(_, item)| item)
    }

    /// The first place of the item with the same keys.
    pub fn find(&self, item: &Value) -> Option<usize> {
        if self.list.len() > WALKED_MOST {
            let key: Vec<Option<&Value>> = self.keys.of(item).collect();
            return self.index.get(&key).copied();
        }
        self.list.iter().position(|have| self.keys.of(have).eq(self.keys.of(item)))
    }
}
