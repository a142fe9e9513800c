//! Traces values back to the schema that bounds their size.

use super::Size;
use crate::escape::unescape;
use crate::schema::{Kind, Schema};

/// Where a value comes from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'s> {
    /// A literal, or the result of a function.
    Computed,
    Schema(&'s dyn Schema),
    MapKey,
    /// A part of the input that has no schema of its own, such as `map.key`.
    Unknown,
}

/// From a value to one of its parts.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Field(&'a str),
    /// An item of a list, or a value of a map.
    Element,
    Key,
    Index,
}

impl<'s> Origin<'s> {
    pub(super) fn size(self) -> Size {
        match self {
            Self::Schema(schema) => Some(schema.max_size()),
            // Schemas cannot limit the length of keys, so upstream does not count it.
            Self::MapKey => Some(0),
            Self::Computed | Self::Unknown => None,
        }
    }

    /// Upstream takes any part of a computed value for the whole input. Rules such as `self.a.split('.').all(…)` are within
    /// the limit only for that reason.
    pub(super) fn step(self, step: Step<'_>, inputs: &'s dyn Schema) -> Self {
        let schema = match self {
            Self::Computed => return Self::Schema(inputs),
            Self::MapKey | Self::Unknown => return Self::Unknown,
            Self::Schema(schema) => schema,
        };

        let child = match (step, schema.kind()) {
            (Step::Field(name), Kind::Object) => schema.field(name).or_else(|| schema.field(&unescape(name)?)),
            (Step::Element, Kind::List | Kind::Map) => schema.element(),
            (Step::Key, Kind::Map) => return Self::MapKey,
            _ => None,
        };
        child.map_or(Self::Unknown, Self::Schema)
    }
}
