//! The part of a resource that a watch can see, so that other changes need not wake it.

use raftsman_state::Change;

/// The field selector path of a pod's node.
pub(super) const NODE_FIELD: &str = "spec.nodeName";

/// The attribute by which a [`Scope`] selects objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dimension {
    /// Every object has the empty value.
    All,
    Namespace,
    Name,
    Node,
}

/// The objects with one value of an attribute. It contains every object that its watch selects, and maybe more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scope {
    pub dimension: Dimension,
    pub value: String,
}

impl Scope {
    pub(crate) fn new(dimension: Dimension, value: &str) -> Self {
        Self { dimension, value: value.to_owned() }
    }

    /// The scopes that contain the object before or after a change. One may appear twice.
    pub(crate) fn affected_by(change: &Change) -> [(Dimension, &str); 5] {
        let after = &change.object;
        let before = change.previous.as_ref().unwrap_or(&change.object);
        [
            (Dimension::All, ""),
            (Dimension::Namespace, change.key().namespace()),
            (Dimension::Name, change.key().name()),
            (Dimension::Node, before.meta.field(NODE_FIELD).unwrap_or("")),
            (Dimension::Node, after.meta.field(NODE_FIELD).unwrap_or("")),
        ]
    }
}
