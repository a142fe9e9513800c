//! The CEL `authorizer` variable: `authorizer.group('').resource('pods').check('create').allowed()`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/authz.go`.

use std::sync::Arc;

/// Decides whether the requesting user, or a service account, may perform an action.
pub trait Authorizer: Send + Sync {
    fn authorize(&self, check: &Check) -> Decision;
}

/// Attributes of an authorization check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Check {
    /// Namespace and name of the service account to check. `None` checks the requesting user.
    pub service_account: Option<(String, String)>,
    /// A non-resource path. If set, the only other attribute that applies is the verb.
    pub path: Option<String>,
    pub verb: String,
    /// API group; empty for core.
    pub group: String,
    /// Plural name.
    pub resource: String,
    /// Empty for the resource itself.
    pub subresource: String,
    /// Empty for all namespaces and for cluster-scoped resources.
    pub namespace: String,
    /// Empty for any.
    pub name: String,
    /// The raw selector, if it is valid.
    pub field_selector: String,
    /// The raw selector, if it is valid.
    pub label_selector: String,
}

/// Result of an authorization check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    /// False for both deny and no opinion.
    pub allowed: bool,
    pub reason: String,
    /// Set if the check could not be evaluated.
    pub error: Option<String>,
}

/// The CEL type that a partially built check currently has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Authorizer,
    Path,
    Group,
    Resource,
}

/// A partially built authorization check.
#[derive(Clone)]
pub(super) struct CheckBuilder<'a> {
    pub authorizer: &'a dyn Authorizer,
    pub check: Arc<Check>,
    pub stage: Stage,
}

impl CheckBuilder<'_> {
    /// Returns a modified copy at the given stage.
    pub fn with(&self, stage: Stage, change: impl FnOnce(&mut Check)) -> Self {
        let mut check = Check::clone(&self.check);
        change(&mut check);
        Self { authorizer: self.authorizer, check: Arc::new(check), stage }
    }
}
