//! The rules of ClusterRoles. An aggregated role grants those of the roles that it selects at once, without waiting for
//! the controller that writes them into it.

use super::Rule;
use crate::derived::{Difference, PersistentMap};
use k8s_openapi::api::rbac::v1 as rbac;
use raftsman_apimachinery::selector::Selector;
use raftsman_decode::decoded;
use raftsman_state::Object;
use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, OnceLock};

#[derive(Clone, Default)]
pub(super) struct ClusterRoles {
    roles: PersistentMap<Arc<str>, Arc<ClusterRole>>,
    /// All rules of each role that has selectors, collected on first use. Clones share an entry until a role that it
    /// depends on changes.
    aggregated: PersistentMap<Arc<str>, OnceLock<Arc<[Rule]>>>,
}

struct ClusterRole {
    labels: BTreeMap<String, String>,
    selectors: Vec<Selector>,
    own_rules: Arc<[Rule]>,
}

impl ClusterRole {
    fn decode(object: &Object) -> Option<Self> {
        let role: rbac::ClusterRole = decoded(&object.json()).ok()?;
        let selectors = role.aggregation_rule.iter().flat_map(|rule| rule.cluster_role_selectors.iter().flatten());
        let rules: Vec<Rule> = role.rules.into_iter().flatten().map(Rule::from).collect();

        Some(Self {
            labels: role.metadata.labels.unwrap_or_default(),
            selectors: selectors.filter_map(|selector| Selector::from_label_selector(selector).ok()).collect(),
            own_rules: distinct(&rules),
        })
    }

    fn is_selected_by(&self, selector: &Selector) -> bool {
        selector.matches(|key| self.labels.get(key).map(String::as_str))
    }

    fn aggregates(&self, other: &Self) -> bool {
        self.selectors.iter().any(|selector| other.is_selected_by(selector))
    }
}

impl ClusterRoles {
    pub(super) fn apply(&mut self, differences: &[&Difference<'_>]) {
        // Both the old and the new form of a role, since either may be selected.
        let mut changed = Vec::new();

        for Difference { key, new, .. } in differences {
            let name = &key.object.name;
            changed.extend(self.roles.get(name).cloned());
            self.roles.remove_mut(name);
            self.aggregated.remove_mut(name);

            let Some(role) = new.and_then(|object| ClusterRole::decode(object)).map(Arc::new) else { continue };
            if !role.selectors.is_empty() {
                self.aggregated.insert_mut(name.clone(), OnceLock::new());
            }
            self.roles.insert_mut(name.clone(), role.clone());
            changed.push(role);
        }

        if !changed.is_empty() {
            self.reset_aggregates_of(changed);
        }
    }

    /// Forgets the rules of the roles that aggregate a changed one, directly or through others.
    fn reset_aggregates_of(&mut self, mut changed: Vec<Arc<ClusterRole>>) {
        let names: Vec<Arc<str>> = self.aggregated.keys().cloned().collect();
        let mut unaffected: Vec<_> =
            names.into_iter().filter_map(|name| Some((self.roles.get(&name)?, name))).collect();

        while let Some(member) = changed.pop() {
            for (role, name) in unaffected.extract_if(.., |(role, _)| role.aggregates(&member)) {
                self.aggregated.insert_mut(name, OnceLock::new());
                changed.push(role.clone());
            }
        }
    }

    /// A role's own rules and those of all roles that it aggregates, each rule once.
    pub(super) fn rules(&self, name: &str) -> Option<&Arc<[Rule]>> {
        let role = self.roles.get(name)?;
        if role.selectors.is_empty() {
            return Some(&role.own_rules);
        }

        Some(self.aggregated.get(name)?.get_or_init(|| self.collect_rules(role)))
    }

    fn collect_rules<'a>(&'a self, root: &'a Arc<ClusterRole>) -> Arc<[Rule]> {
        let mut seen = HashSet::from([Arc::as_ptr(root)]);
        let mut members = vec![root];

        let mut visited = 0;
        while let Some(&role) = members.get(visited) {
            for selector in &role.selectors {
                let selected = self.roles.values().filter(|other| other.is_selected_by(selector));
                members.extend(selected.filter(|other| seen.insert(Arc::as_ptr(other))));
            }
            visited += 1;
        }

        distinct(members.into_iter().flat_map(|role| role.own_rules.iter()))
    }
}

fn distinct<'a>(rules: impl IntoIterator<Item = &'a Rule>) -> Arc<[Rule]> {
    let mut seen = HashSet::new();
    rules.into_iter().filter(|rule| seen.insert(*rule)).cloned().collect()
}
