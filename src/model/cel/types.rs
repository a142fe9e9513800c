//! Static types of CEL expressions.

use super::schema::{Kind, Schema};
use std::fmt;
use std::sync::Arc;

/// Maximum number of nodes in a type.
const MAX_TYPE_NODES: usize = 100;

/// A static type. Type checking reports mistakes when an expression is written, not when a request fails on it.
#[derive(Clone)]
pub enum Type<'s> {
    /// Any type; determined at run time.
    Dyn,
    /// Not inferred yet: the items of `[]`, the value of `optional.none()`.
    Unresolved,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    /// `string`
    Text,
    Bytes,
    Timestamp,
    Duration,
    /// The type of types.
    Type,
    List(Arc<Type<'s>>),
    /// Key type and value type.
    Map(Arc<Type<'s>>, Arc<Type<'s>>),
    Optional(Arc<Type<'s>>),
    /// An opaque type: from a library, or an object literal.
    Named(Arc<str>),
    /// An object with a fixed set of fields.
    Record(Arc<Record<'s>>),
    /// An object described by a schema.
    Schema(&'s dyn Schema),
    /// A type parameter in a function signature.
    Parameter(u8),
}

pub struct Record<'s> {
    /// The type's name in error messages.
    pub name: &'static str,
    pub fields: Vec<(&'static str, Type<'s>)>,
}

impl<'s> Type<'s> {
    pub fn list(inner: Type<'s>) -> Self {
        Self::List(Arc::new(inner))
    }

    /// A map with string keys.
    pub fn map(inner: Type<'s>) -> Self {
        Self::Map(Arc::new(Self::Text), Arc::new(inner))
    }

    pub fn optional(inner: Type<'s>) -> Self {
        Self::Optional(Arc::new(inner))
    }

    pub fn from_schema(schema: &'s dyn Schema) -> Self {
        let element = || schema.element().map_or(Self::Dyn, Self::from_schema);
        match schema.kind() {
            Kind::Any => Self::Dyn,
            Kind::Bool => Self::Bool,
            Kind::Int => Self::Int,
            Kind::Double => Self::Double,
            Kind::Text => Self::Text,
            Kind::Bytes => Self::Bytes,
            Kind::Date | Kind::Timestamp => Self::Timestamp,
            Kind::Duration => Self::Duration,
            Kind::List => Self::list(element()),
            Kind::Map => Self::map(element()),
            Kind::Object => Self::Schema(schema),
        }
    }

    /// Drops borrowed data: schema objects become `dyn`.
    pub(super) fn to_static(&self) -> Type<'static> {
        match self {
            Self::Schema(_) | Self::Dyn => Type::Dyn,
            Self::Record(record) => {
                let fields = record.fields.iter().map(|(name, kind)| (*name, kind.to_static())).collect();
                Type::Record(Arc::new(Record { name: record.name, fields }))
            }
            Self::Unresolved => Type::Unresolved,
            Self::Null => Type::Null,
            Self::Bool => Type::Bool,
            Self::Int => Type::Int,
            Self::Uint => Type::Uint,
            Self::Double => Type::Double,
            Self::Text => Type::Text,
            Self::Bytes => Type::Bytes,
            Self::Timestamp => Type::Timestamp,
            Self::Duration => Type::Duration,
            Self::Type => Type::Type,
            Self::List(inner) => Type::list(inner.to_static()),
            Self::Map(key, inner) => Type::Map(Arc::new(key.to_static()), Arc::new(inner.to_static())),
            Self::Optional(inner) => Type::optional(inner.to_static()),
            Self::Named(name) => Type::Named(Arc::clone(name)),
            Self::Parameter(at) => Type::Parameter(*at),
        }
    }

    /// Replaces an oversized type with `dyn`. Each nesting of `{x: x}` doubles a type's size.
    pub(super) fn bounded(self) -> Self {
        if self.fits_within(&mut { MAX_TYPE_NODES }) { self } else { Self::Dyn }
    }

    fn fits_within(&self, remaining: &mut usize) -> bool {
        let Some(rest) = remaining.checked_sub(1) else { return false };
        *remaining = rest;
        match self {
            Self::List(inner) | Self::Optional(inner) => inner.fits_within(remaining),
            Self::Map(key, inner) => key.fits_within(remaining) && inner.fits_within(remaining),
            _ => true,
        }
    }

    fn is_object(&self) -> bool {
        matches!(self, Self::Schema(_) | Self::Record(_) | Self::Map(..))
    }

    /// Whether `null` is assignable to this type.
    fn is_nullable(&self) -> bool {
        use Type::{Duration, Named, Null, Optional, Record, Schema, Timestamp};
        matches!(self, Null | Timestamp | Duration | Named(_) | Optional(_) | Record(_) | Schema(_))
    }

    /// The common type of both, if they are compatible.
    pub(super) fn join(&self, other: &Self) -> Option<Self> {
        let join_inner = |left: &Self, right: &Self| left.join(right).map(Arc::new);
        Some(match (self, other) {
            (Self::Unresolved, concrete) | (concrete, Self::Unresolved) => concrete.clone(),
            (Self::Dyn, _) | (_, Self::Dyn) => Self::Dyn,
            (Self::Null, concrete) | (concrete, Self::Null) if concrete.is_nullable() => concrete.clone(),
            (Self::List(left), Self::List(right)) => Self::List(join_inner(left, right)?),
            (Self::Map(key, left), Self::Map(other, right)) => {
                Self::Map(join_inner(key, other)?, join_inner(left, right)?)
            }
            (Self::Optional(left), Self::Optional(right)) => Self::Optional(join_inner(left, right)?),
            (Self::Named(left), Self::Named(right)) => (left == right).then(|| self.clone())?,
            // Object compatibility is checked when fields are accessed.
            _ if self.is_object() && other.is_object() => self.clone(),
            _ => (std::mem::discriminant(self) == std::mem::discriminant(other)).then(|| self.clone())?,
        })
    }

    /// Whether an argument of type `actual` matches this signature type. Records type parameter bindings in `bound`.
    pub(super) fn accepts(&self, actual: &Self, bound: &mut [Option<Self>; 2]) -> bool {
        match (self, actual) {
            (Self::Parameter(at), _) => {
                let Some(slot) = bound.get_mut(usize::from(*at)) else { return false };
                let joined = slot.as_ref().map_or_else(|| Some(actual.clone()), |concrete| concrete.join(actual));
                let compatible = joined.is_some();

                *slot = joined.or(slot.take());
                compatible
            }
            (Self::Dyn, _) | (_, Self::Dyn | Self::Unresolved) => true,
            (Self::List(inner), Self::List(actual)) | (Self::Optional(inner), Self::Optional(actual)) => {
                inner.accepts(actual, bound)
            }
            (Self::Map(key, inner), Self::Map(actual, value)) => {
                key.accepts(actual, bound) && inner.accepts(value, bound)
            }
            (Self::Named(name), Self::Named(actual)) => name == actual,
            (_, Self::Null) if self.is_nullable() => true,
            _ => std::mem::discriminant(self) == std::mem::discriminant(actual),
        }
    }

    /// Replaces type parameters with their bindings.
    pub(super) fn substitute(&self, bound: &[Option<Self>; 2]) -> Self {
        match self {
            Self::Parameter(at) => bound.get(usize::from(*at)).cloned().flatten().unwrap_or(Self::Unresolved),
            Self::List(inner) => Self::list(inner.substitute(bound)),
            Self::Map(key, inner) => Self::Map(Arc::new(key.substitute(bound)), Arc::new(inner.substitute(bound))),
            Self::Optional(inner) => Self::optional(inner.substitute(bound)),
            _ => self.clone(),
        }
    }

    /// The inner type of an optional; otherwise the type itself.
    pub(super) fn unwrapped(&self) -> &Self {
        match self {
            Self::Optional(inner) => inner,
            _ => self,
        }
    }
}

impl fmt::Display for Type<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Dyn | Self::Unresolved => "dyn",
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::Text => "string",
            Self::Bytes => "bytes",
            Self::Timestamp => "timestamp",
            Self::Duration => "duration",
            Self::Type => "type",
            Self::Schema(_) => "object",
            Self::Record(record) => record.name,
            Self::Named(name) => name,
            Self::Parameter(0) => "A",
            Self::Parameter(_) => "B",
            Self::List(inner) => return write!(f, "list({inner})"),
            Self::Map(key, inner) => return write!(f, "map({key}, {inner})"),
            Self::Optional(inner) => return write!(f, "optional_type({inner})"),
        };
        f.write_str(name)
    }
}

impl fmt::Debug for Type<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
