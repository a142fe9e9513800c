//! The RBAC authorizer (`rbac.authorization.k8s.io`).
//!
//! An index of grants is rebuilt when a role or binding changes, and is looked up by user name and groups on each
//! request.
//!
//! Mirrors Kubernetes' `plugin/pkg/auth/authorizer/rbac/rbac.go`.

mod coverage;
mod grants;
mod rule;
#[cfg(test)]
mod tests;

pub(crate) use coverage::uncovered;
pub(crate) use rule::Rule;

use super::{Attributes, Authorizer, Decision, UserInfo};
use grants::Grants;
use k8s_openapi::api::rbac::v1::RoleRef;
use parking_lot::Mutex;
use raftsman_state::View;
use std::collections::HashSet;
use std::sync::Arc;

/// Caches the grants of the most recently queried state.
#[derive(Default)]
pub(crate) struct Rbac(Mutex<Option<Arc<Grants>>>);

impl Rbac {
    fn grants(&self, view: &View) -> Arc<Grants> {
        let stamp = grants::stamp(view);
        let cached = self.0.lock().clone().filter(|cached| cached.stamp == stamp);
        cached.unwrap_or_else(|| {
            let grants = Arc::new(Grants::build(view, stamp));
            *self.0.lock() = Some(grants.clone());
            grants
        })
    }

    /// The rules of the role that a binding in this namespace refers to; `None` if the role does not exist.
    pub(crate) fn role(&self, view: &View, role: &RoleRef, namespace: &str) -> Option<Arc<[Rule]>> {
        self.grants(view).role(role, namespace)
    }

    /// All rules that a user has in a namespace (empty: for the whole cluster).
    pub(crate) fn rules(&self, view: &View, user: &UserInfo, namespace: &str) -> Vec<Rule> {
        let grants = self.grants(view);
        // A role counts once, however many bindings lead to it.
        let mut seen = HashSet::new();
        let distinct_grants = grants.for_user(user, namespace).filter(|grant| seen.insert(grant.rules.as_ptr()));
        distinct_grants.flat_map(|grant| grant.rules.iter().cloned()).collect()
    }
}

impl Authorizer for Arc<Rbac> {
    fn decide(&self, view: &View, user: &UserInfo, attributes: &Attributes) -> Decision {
        let grants = self.grants(view);
        let allowing_grant = grants
            .for_user(user, &attributes.namespace)
            .find(|grant| grant.rules.iter().any(|rule| rule.allows(attributes)));
        allowing_grant.map_or(Decision::NoOpinion, |grant| {
            Decision::Allowed(format!("RBAC: allowed by {} to {}", grant.binding, grant.subject))
        })
    }
}
