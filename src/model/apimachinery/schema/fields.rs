//! The fields of a struct, indexed by name.

use super::Field;

/// Fields sorted by name, like the keys of JSON objects.
#[derive(Debug, Clone, PartialEq)]
pub struct Fields {
    fields: Vec<Field>,
    /// The [`tag`] of each field's name. Scanning them is faster than a binary search that compares names.
    tags: Vec<u32>,
}

/// A hash of a name from its length and three of its bytes.
fn tag(name: &str) -> u32 {
    let bytes = name.as_bytes();
    let byte = |index: usize| bytes.get(index).copied().unwrap_or_default();
    u32::from_le_bytes([bytes.len() as u8, byte(0), byte(bytes.len() / 2), byte(bytes.len().saturating_sub(1))])
}

impl Fields {
    pub(super) fn new(mut fields: Vec<Field>) -> Self {
        fields.sort_unstable_by_key(|field| field.name);
        Self { tags: fields.iter().map(|field| tag(field.name)).collect(), fields }
    }

    pub fn get(&self, name: &str) -> Option<&Field> {
        self.fields.get(self.position(name)?)
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        let wanted = tag(name);
        self.tags.iter().zip(&self.fields).position(|(tag, field)| *tag == wanted && field.name == name)
    }

    /// The fields, sorted by name.
    pub fn as_slice(&self) -> &[Field] {
        &self.fields
    }

    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.fields.iter().map(|field| field.name)
    }
}
