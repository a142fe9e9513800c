//! A map key that orders an object by its own name. Storing no separate key means that copying a map chunk on write
//! updates one reference count per object instead of three.

use crate::{Object, ObjectName};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

/// Compares by name only, ignoring the content.
#[derive(Clone)]
pub(crate) struct ByName(pub(crate) Arc<Object>);

impl ByName {
    fn name(&self) -> &ObjectName {
        &self.0.key.object
    }
}

impl Borrow<ObjectName> for ByName {
    fn borrow(&self) -> &ObjectName {
        self.name()
    }
}

impl PartialEq for ByName {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}

impl Eq for ByName {}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.name().cmp(other.name())
    }
}
