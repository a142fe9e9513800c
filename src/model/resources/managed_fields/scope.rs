//! The fields that a write to an object or subresource can own.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/stripmeta.go`.

use super::schema_node::SchemaNode;
use crate::kind::Strategy;

/// `metadata` fields that no manager owns: they are set by the server or immutable.
const UNOWNED: &[&str] = &[
    "name",
    "namespace",
    "creationTimestamp",
    "selfLink",
    "uid",
    "clusterName",
    "generation",
    "managedFields",
    "resourceVersion",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
];

#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub root: SchemaNode<'a>,
    /// Paths that the write cannot change (upstream's reset fields).
    reset_fields: &'static [&'static str],
}

impl<'a> Scope<'a> {
    /// `subresource` is empty for the main resource.
    pub fn new(kind: &'a dyn Strategy, subresource: &str) -> Self {
        let target = kind.info().subresources.iter().copied().find(|target| target.path() == subresource);
        Self { root: SchemaNode::root(kind), reset_fields: kind.preserved_paths(target) }
    }

    /// Whether a top-level field is in scope.
    pub fn owns(self, name: &str) -> bool {
        !matches!(name, "apiVersion" | "kind") && !self.reset_fields.contains(&name)
    }

    /// Whether a `metadata` field is in scope.
    pub fn owns_metadata(self, name: &str) -> bool {
        let is_reset = self.reset_fields.iter().any(|path| path.strip_prefix("metadata.") == Some(name));
        self.owns("metadata") && !UNOWNED.contains(&name) && !is_reset
    }
}
