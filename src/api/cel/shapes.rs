//! Built-in types as expressions see them when a policy's types are checked.

use super::schema::{Kind, Schema};
use crate::schema::{Definitions, Shape};

impl Schema for Shape {
    fn kind(&self) -> Kind {
        match self {
            Self::Struct(_) => Kind::Object,
            Self::Map(_) => Kind::Map,
            Self::List(_) => Kind::List,
            Self::Text => Kind::Text,
            Self::Bytes => Kind::Bytes,
            Self::Time | Self::MicroTime => Kind::Timestamp,
            Self::Int32 | Self::Int64 => Kind::Int,
            Self::Number => Kind::Double,
            Self::Bool => Kind::Bool,
            Self::IntOrString | Self::Quantity | Self::Any => Kind::Any,
        }
    }

    fn field(&self, name: &str) -> Option<&dyn Schema> {
        let Self::Struct(index) = self else { return None };
        Some(&Definitions::known().get(*index)?.fields.get(name)?.shape)
    }

    fn element(&self) -> Option<&dyn Schema> {
        match self {
            Self::Map(of) | Self::List(of) => Some(&**of),
            _ => None,
        }
    }
}
