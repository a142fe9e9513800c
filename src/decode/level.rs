//! Locates `metadata.managedFields` while an object is deserialized.

/// The map that is being deserialized.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Level {
    Object,
    Metadata,
    Other,
}

impl Level {
    pub fn skips(self, field: &str) -> bool {
        self == Self::Metadata && field == "managedFields"
    }

    pub fn of_field(self, field: &str) -> Self {
        if self == Self::Object && field == "metadata" { Self::Metadata } else { Self::Other }
    }
}
