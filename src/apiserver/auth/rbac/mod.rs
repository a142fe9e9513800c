//! Roles and who has them (`rbac.authorization.k8s.io`).
//!
//! What they say together is worked out when one of them has changed, and looked up by the user's name and groups at each request.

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

/// The roles of the state that was last asked about.
#[derive(Default)]
pub(crate) struct Rbac(Mutex<Option<Arc<Grants>>>);

impl Rbac {
    fn grants(&self, view: &View) -> Arc<Grants> {
        let stamp = grants::stamp(view);
        let known = self.0.lock().clone().filter(|known| known.stamp == stamp);
        known.unwrap_or_else(|| {
            let grants = Arc::new(Grants::of(view, stamp));
            *self.0.lock() = Some(grants.clone());
            grants
        })
    }

    /// The rules of the role that a binding in this namespace names; `None` if it is not there.
    pub(crate) fn role(&self, view: &View, role: &RoleRef, namespace: &str) -> Option<Arc<[Rule]>> {
        self.grants(view).role(role, namespace)
    }

    /// All rules that a user has in a namespace (empty: for the whole cluster).
    pub(crate) fn rules(&self, view: &View, user: &UserInfo, namespace: &str) -> Vec<Rule> {
        let grants = self.grants(view);
        // A role counts once, however many bindings lead to it.
        let mut seen = HashSet::new();
        let found = grants.to(user, namespace).filter(|grant| seen.insert(grant.rules.as_ptr()));
        found.flat_map(|grant| grant.rules.iter().cloned()).collect()
    }
}

impl Authorizer for Arc<Rbac> {
    fn decide(&self, view: &View, user: &UserInfo, asked: &Attributes) -> Decision {
        let grants = self.grants(view);
        let found = grants.to(user, &asked.namespace).find(|grant| grant.rules.iter().any(|rule| rule.allows(asked)));
        found.map_or(Decision::Unknown, |grant| {
            Decision::Allowed(format!("RBAC: allowed by {} to {}", grant.binding, grant.subject))
        })
    }
}
