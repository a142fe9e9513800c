//! The RBAC authorizer (`rbac.authorization.k8s.io`).
//!
//! An index of grants follows the changes to roles and bindings, and is looked up by user name and groups on each
//! request.
//!
//! Mirrors Kubernetes' `plugin/pkg/auth/authorizer/rbac/rbac.go`.

mod cluster_roles;
mod coverage;
mod grants;
mod rule;
#[cfg(test)]
mod tests;

pub(crate) use coverage::uncovered;
pub(crate) use rule::Rule;

use super::{Attributes, Authorizer, Decision, UserInfo};
use crate::derived::Derived;
use grants::Grants;
use k8s_openapi::api::rbac::v1::RoleRef;
use raftsman_state::View;
use std::collections::HashSet;
use std::sync::Arc;

pub(crate) struct Rbac(Derived<Grants>);

impl Default for Rbac {
    fn default() -> Self {
        Self(Derived::new(&grants::RESOURCES, Grants::default()))
    }
}

impl Rbac {
    /// The rules of the role that a binding in this namespace refers to; `None` if the role does not exist.
    pub(crate) fn role(&self, view: &View, role: &RoleRef, namespace: &str) -> Option<Arc<[Rule]>> {
        self.0.at(view).role(role, namespace).cloned()
    }

    /// All rules that a user has in a namespace (empty: for the whole cluster).
    pub(crate) fn rules(&self, view: &View, user: &UserInfo, namespace: &str) -> Vec<Rule> {
        let grants = self.0.at(view);

        // A role counts once, however many of the user's groups have it.
        let mut seen = HashSet::new();
        let distinct_roles = grants.for_user(user, namespace).filter(|(rules, _)| seen.insert(rules.as_ptr()));
        distinct_roles.flat_map(|(rules, _)| rules.iter().cloned()).collect()
    }
}

impl Authorizer for Arc<Rbac> {
    fn decide(&self, view: &View, user: &UserInfo, attributes: &Attributes) -> Decision {
        let grants = self.0.at(view);
        let allowing_role = grants
            .for_user(user, &attributes.namespace)
            .find(|(rules, _)| rules.iter().any(|rule| rule.allows(attributes)));

        allowing_role.map_or(Decision::NoOpinion, |(_, grant)| {
            Decision::Allowed(format!("RBAC: allowed by {} to {}", grant.binding, grant.subject))
        })
    }
}
