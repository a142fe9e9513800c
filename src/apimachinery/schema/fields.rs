//! The fields of a struct, indexed by name.

use super::Field;

/// Fields sorted by name, like the keys of JSON objects.
#[derive(Debug, Clone, PartialEq)]
pub struct Fields(Vec<Field>);

impl Fields {
    pub(super) fn new(mut fields: Vec<Field>) -> Self {
        fields.sort_unstable_by_key(|field| field.name);
        Self(fields)
    }

    pub fn get(&self, name: &str) -> Option<&Field> {
        self.0.get(self.position(name)?)
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        self.0.binary_search_by(|field| field.name.cmp(name)).ok()
    }

    /// The fields, sorted by name.
    pub fn as_slice(&self) -> &[Field] {
        &self.0
    }

    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|field| field.name)
    }
}
