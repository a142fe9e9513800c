//! The target of a request: kind, namespace, name and subresource.

use raftsman_apimachinery::status::Status;
use raftsman_resources::kind::{KindInfo, Strategy, Subresource};
use raftsman_resources::registry::{self, Kinds};
use raftsman_state::{Key, Object, Resource, View};
use std::fmt;
use std::sync::Arc;

/// A kind and one of its objects or subresources. An empty name means the collection (create).
#[derive(Clone)]
pub struct Target {
    pub kind: Arc<dyn Strategy>,
    /// Namespace; empty for cluster-scoped kinds.
    pub namespace: String,
    /// Name; empty when creating.
    pub name: String,
    pub subresource: Option<Subresource>,
}

impl Target {
    /// The main resource of an object.
    pub fn new(kind: Arc<dyn Strategy>, namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { kind, namespace: namespace.into(), name: name.into(), subresource: None }
    }

    /// The target of a built-in kind by group (empty for core), version and plural; `None` if there is none.
    pub fn named(group: &str, version: &str, plural: &str, namespace: &str, name: &str) -> Option<Self> {
        Some(Self::new(registry::by_resource(group, version, plural)?.clone(), namespace, name))
    }

    /// The target at a store key; `None` for reservations and for kinds that are not served.
    pub fn from_key(kinds: &Kinds, key: &Key) -> Option<Self> {
        let kind = kinds.stored(key.resource.group(), key.resource.plural())?;
        Some(Self::new(kind.clone(), key.namespace(), key.name()))
    }

    /// Returns a subresource of the same object.
    pub fn with_subresource(&self, subresource: Subresource) -> Self {
        Self { subresource: Some(subresource), ..self.clone() }
    }

    /// Returns another object in the same collection.
    pub fn with_name(&self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self.clone() }
    }

    /// Names and scope of the kind.
    pub fn info(&self) -> &KindInfo {
        self.kind.info()
    }

    /// The store's name for the kind.
    pub fn resource(&self) -> Resource {
        let [group, plural] = self.kind.stored_resource();
        Resource::new(group, plural)
    }

    /// The store's key of the object.
    pub fn key(&self) -> Key {
        Key::new(&self.resource(), &self.namespace, &self.name)
    }

    /// Returns the object from a view, or a 404.
    pub(super) fn find_in(&self, view: &View) -> Result<Arc<Object>, Status> {
        view.get(&self.key()).cloned().ok_or_else(|| self.not_found())
    }

    pub(super) fn not_found(&self) -> Status {
        let info = self.info();
        Status::not_found(info.group, info.plural, &self.name)
    }

    /// Whether the kind is in the core group and has this plural.
    pub fn is_core(&self, plural: &str) -> bool {
        self.info().group.is_empty() && self.info().plural == plural
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.info().qualified_resource(), self.namespace, self.name)?;
        self.subresource.map_or(Ok(()), |subresource| write!(f, "/{}", subresource.path()))
    }
}
