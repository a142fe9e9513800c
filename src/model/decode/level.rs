//! Locates the fields that are skipped while an object is deserialized.

/// The map that is being deserialized.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Level {
    Object,
    ObjectWithoutSpec,
    Metadata,
    Other,
}

impl Level {
    pub fn skips(self, field: &str) -> bool {
        matches!((self, field), (Self::Metadata, "managedFields") | (Self::ObjectWithoutSpec, "spec"))
    }

    pub fn of_field(self, field: &str) -> Self {
        if matches!(self, Self::Object | Self::ObjectWithoutSpec) && field == "metadata" {
            Self::Metadata
        } else {
            Self::Other
        }
    }
}
