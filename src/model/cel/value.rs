//! Runtime values. Inputs stay in their JSON form until they are accessed.

use super::constructed::Constructed;
use super::escape::unescape;
use super::library::Opaque;
use super::schema::{Kind, ListType, OptionalSchema};
use super::text::Text;
use super::time::OffsetTime;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::duration;
use serde_json::{Number, Value as Json};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone)]
pub(super) enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(Text<'a>),
    Bytes(Arc<[u8]>),
    Timestamp(OffsetTime),
    /// Nanoseconds.
    Duration(i64),
    List(List<'a>),
    Map(Map<'a>),
    Optional(Option<Arc<Value<'a>>>),
    /// The name of a type.
    Type(Text<'a>),
    /// A value of a Kubernetes CEL library type.
    Opaque(Opaque<'a>),
    /// An `Object{…}` or `JSONPatch{…}` literal.
    Constructed(Arc<Constructed<'a>>),
}

impl<'a> Value<'a> {
    pub fn from_json(json: &'a Json, schema: OptionalSchema<'a>) -> Self {
        let kind = schema.map_or(Kind::Any, |schema| schema.kind());
        match json {
            Json::Null => Self::Null,
            Json::Bool(flag) => Self::Bool(*flag),
            Json::Number(number) => Self::number(number, kind),
            Json::String(text) => Self::string(text, kind),
            Json::Array(items) => Self::List(List::Json(items, schema)),
            Json::Object(map) => Self::Map(Map::Json(map, schema)),
        }
    }

    fn number(number: &Number, kind: Kind) -> Self {
        let double = number.as_f64().unwrap_or(f64::NAN);
        match (kind, number.as_i64()) {
            (Kind::Double, _) => Self::Double(double),
            (_, Some(int)) => Self::Int(int),
            // Some clients write integers with a decimal point.
            (Kind::Int, _) if double.fract() == 0.0 && double.abs() < 9e18 => Self::Int(double as i64),
            _ => Self::Double(double),
        }
    }

    /// A string that violates its format stays a string: schema validation has already reported it.
    fn string(text: &'a str, kind: Kind) -> Self {
        let parsed = match kind {
            Kind::Timestamp => OffsetTime::parse(text).map(Self::Timestamp),
            Kind::Date => OffsetTime::parse_date(text).map(Self::Timestamp),
            Kind::Duration => duration::parse_schema_nanos(text).map(Self::Duration),
            Kind::Bytes => STANDARD.decode(text).ok().map(|bytes| Self::Bytes(bytes.into())),
            _ => None,
        };

        parsed.unwrap_or(Self::Text(text.into()))
    }

    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into().into())
    }

    pub fn list(items: Vec<Self>) -> Self {
        Self::List(List::Built(Arc::new(items)))
    }

    pub fn some(value: Self) -> Self {
        Self::Optional(Some(Arc::new(value)))
    }

    pub fn type_name(&self) -> &str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::Text(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Timestamp(_) => "google.protobuf.Timestamp",
            Self::Duration(_) => "google.protobuf.Duration",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Optional(_) => "optional_type",
            Self::Type(_) => "type",
            Self::Opaque(opaque) => opaque.type_name(),
            Self::Constructed(constructed) => &constructed.name,
        }
    }

    /// Whether this is a zero value, as defined by `optional.ofNonZeroValue`.
    pub fn is_zero(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Bool(flag) => !flag,
            Self::Int(int) | Self::Duration(int) => *int == 0,
            Self::Uint(uint) => *uint == 0,
            Self::Double(double) => *double == 0.0,
            Self::Text(text) => text.is_empty(),
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::List(list) => list.len() == 0,
            Self::Map(map) => map.len() == 0,
            Self::Optional(value) => value.is_none(),
            Self::Constructed(constructed) => constructed.fields.is_empty(),
            Self::Timestamp(_) | Self::Type(_) | Self::Opaque(_) => false,
        }
    }

    /// The size that costs are proportional to: string length, items or entries.
    pub fn size(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(list) => list.len(),
            Self::Map(map) => map.len(),
            Self::Optional(Some(value)) => value.size(),
            _ => 1,
        }
    }
}

#[derive(Clone)]
pub(super) enum List<'a> {
    /// With the schema of the list.
    Json(&'a [Json], OptionalSchema<'a>),
    Built(Arc<Vec<Value<'a>>>),
    /// The sum of a `set` or `map` list and another list, with the schema of the first.
    Merged(Arc<Vec<Value<'a>>>, OptionalSchema<'a>),
}

impl<'a> List<'a> {
    pub fn len(&self) -> usize {
        match self {
            Self::Json(items, _) => items.len(),
            Self::Built(items) | Self::Merged(items, _) => items.len(),
        }
    }

    pub fn get(&self, at: usize) -> Option<Value<'a>> {
        match self {
            Self::Json(items, schema) => {
                items.get(at).map(|item| Value::from_json(item, schema.and_then(|schema| schema.element())))
            }
            Self::Built(items) | Self::Merged(items, _) => items.get(at).cloned(),
        }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Value<'a>> {
        (0..self.len()).filter_map(|at| self.get(at))
    }

    pub fn schema(&self) -> OptionalSchema<'a> {
        match self {
            Self::Json(_, schema) | Self::Merged(_, schema) => *schema,
            Self::Built(_) => None,
        }
    }

    pub fn list_type(&self) -> ListType<'a> {
        self.schema().map_or(ListType::Atomic, |schema| schema.list_type())
    }
}

#[derive(Clone)]
pub(super) enum Map<'a> {
    /// With the schema of the object.
    Json(&'a serde_json::Map<String, Json>, OptionalSchema<'a>),
    Built(Arc<BTreeMap<Key<'a>, Value<'a>>>),
    /// Device attributes by domain. A missing domain reads as an empty map.
    Domains(Arc<BTreeMap<Key<'a>, Value<'a>>>),
}

impl<'a> Map<'a> {
    pub fn len(&self) -> usize {
        match self {
            Self::Json(map, _) => map.len(),
            Self::Built(map) | Self::Domains(map) => map.len(),
        }
    }

    pub fn get(&self, key: &Key<'a>) -> Option<Value<'a>> {
        match (self, key) {
            (Self::Json(map, schema), Key::Text(name)) => {
                let (name, json) = map.get_key_value(&**name)?;
                let schema = schema.and_then(|schema| match schema.kind() {
                    Kind::Map => schema.element(),
                    _ => schema.field(name),
                });
                Some(Value::from_json(json, schema))
            }
            (Self::Json(..), _) => None,
            (Self::Built(map), key) => map.get(key).cloned(),
            (Self::Domains(map), key) => {
                map.get(key).cloned().or_else(|| Some(Value::Map(Self::Built(Arc::default()))))
            }
        }
    }

    /// Whether a null counts as absent. As upstream, it does in an object with a schema, but not in a map.
    fn omits_nulls(&self) -> bool {
        matches!(self, Self::Json(_, Some(schema)) if schema.kind() == Kind::Object)
    }

    /// Looks up a key for an expression. Unlike [`Self::get`], it hides the null fields of an object.
    pub fn find(&self, key: &Key<'a>) -> Option<Value<'a>> {
        self.get(key).filter(|value| !(matches!(value, Value::Null) && self.omits_nulls()))
    }

    pub fn contains(&self, key: &Key<'a>) -> bool {
        match self {
            Self::Domains(map) => map.contains_key(key),
            _ => self.find(key).is_some(),
        }
    }

    /// Looks up a field by a possibly escaped name.
    pub fn field(&self, name: &Text<'a>) -> Option<Value<'a>> {
        self.find(&Key::Text(name.clone())).or_else(|| match self {
            Self::Json(..) if name.contains("__") => self.find(&Key::Text(unescape(name)?.into())),
            _ => None,
        })
    }

    /// Whether the field exists, without converting its value.
    pub fn has_field(&self, name: &Text<'a>) -> bool {
        match self {
            Self::Json(map, _) => {
                let field = map.get(&**name).or_else(|| map.get(&unescape(name)?));

                field.is_some_and(|field| !(field.is_null() && self.omits_nulls()))
            }
            Self::Built(map) | Self::Domains(map) => map.contains_key(&Key::Text(name.clone())),
        }
    }

    pub fn keys(&self) -> Vec<Key<'a>> {
        match self {
            Self::Json(map, _) => map.keys().map(|name| Key::Text(name.as_str().into())).collect(),
            Self::Built(map) | Self::Domains(map) => map.keys().cloned().collect(),
        }
    }
}

/// A map key. Equal integers are the same key regardless of their type.
#[derive(Clone)]
pub(super) enum Key<'a> {
    Bool(bool),
    Int(i64),
    Uint(u64),
    Text(Text<'a>),
}

impl<'a> Key<'a> {
    pub fn from_value(value: &Value<'a>) -> Option<Self> {
        match value {
            Value::Bool(flag) => Some(Self::Bool(*flag)),
            Value::Int(int) => Some(Self::Int(*int)),
            Value::Uint(uint) => Some(Self::Uint(*uint)),
            Value::Double(double) if double.fract() == 0.0 && double.abs() < 9e18 => Some(Self::Int(*double as i64)),
            Value::Text(text) => Some(Self::Text(text.clone())),
            _ => None,
        }
    }

    pub fn into_value(self) -> Value<'a> {
        match self {
            Self::Bool(flag) => Value::Bool(flag),
            Self::Int(int) => Value::Int(int),
            Self::Uint(uint) => Value::Uint(uint),
            Self::Text(text) => Value::Text(text),
        }
    }

    pub fn to_json_key(&self) -> String {
        match self {
            Self::Bool(flag) => flag.to_string(),
            Self::Int(int) => int.to_string(),
            Self::Uint(uint) => uint.to_string(),
            Self::Text(text) => text.to_string(),
        }
    }

    fn number(&self) -> Option<i128> {
        match self {
            Self::Int(int) => Some(i128::from(*int)),
            Self::Uint(uint) => Some(i128::from(*uint)),
            _ => None,
        }
    }
}

impl Ord for Key<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Bool(left), Self::Bool(right)) => left.cmp(right),
            (Self::Text(left), Self::Text(right)) => left.cmp(right),
            (Self::Bool(_), _) | (_, Self::Text(_)) => Ordering::Less,
            (_, Self::Bool(_)) | (Self::Text(_), _) => Ordering::Greater,
            _ => self.number().cmp(&other.number()),
        }
    }
}

impl PartialOrd for Key<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Key<'_> {}
