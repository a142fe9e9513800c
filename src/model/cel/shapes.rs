//! [`Schema`] for built-in types, used to type-check admission policies.

use super::schema::{Kind, Schema};
use raftsman_apimachinery::schema::{Definitions, Shape};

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
        Some(&Definitions::global().get(*index)?.fields.get(name)?.shape)
    }

    fn element(&self) -> Option<&dyn Schema> {
        match self {
            Self::Map(element) | Self::List(element) => Some(&**element),
            _ => None,
        }
    }
}
