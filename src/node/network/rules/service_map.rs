//! The rules of all Services, indexed so that an update costs in proportion to the change.

use crate::interface::{IpFamily, ServiceEntry, ServiceKey, ServiceUpdate};
use crate::rules::model::{AddressEntry, Balancer, Frontend, Ruleset, SourceRanges};
use crate::rules::render::render_service;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// Each Service's rules, and the owner of each frontend. If several Services claim a frontend, the first one owns it.
#[derive(Debug)]
pub struct ServiceMap {
    family: IpFamily,
    resolver: Option<IpAddr>,
    entries: HashMap<ServiceKey, (Arc<ServiceEntry>, Ruleset)>,
    owners: HashMap<Frontend, ServiceKey>,
    waiting: BTreeMap<Frontend, BTreeSet<ServiceKey>>,
    members: HashMap<AddressEntry, u32>,
}

/// The rules of the changed Services, before and after an update.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RulesetChange {
    pub old: Ruleset,
    pub new: Ruleset,
}

impl ServiceMap {
    pub fn new(family: IpFamily, resolver: Option<IpAddr>) -> Self {
        Self {
            family,
            resolver,
            entries: HashMap::new(),
            owners: HashMap::new(),
            waiting: BTreeMap::new(),
            members: HashMap::new(),
        }
    }

    /// Applies an update. The cost depends on its size, not on the number of Services.
    pub fn update(&mut self, update: ServiceUpdate) -> RulesetChange {
        let mut next: BTreeMap<ServiceKey, Option<Arc<ServiceEntry>>> = match update {
            ServiceUpdate::All(all) => {
                let known = self.entries.keys().map(|key| (key.clone(), None));
                known.chain(all.into_iter().map(|service| (service.key(), Some(service)))).collect()
            }
            ServiceUpdate::Changed(changed) => changed.into_iter().collect(),
        };

        next.retain(|key, entry| match (self.entries.get(key), entry) {
            (Some((old, _)), Some(new)) => !Arc::ptr_eq(old, new) && old != new,
            (None, None) => false,
            _ => true,
        });

        self.replace(next)
    }

    /// Returns the complete rule set, for rebuilding the table.
    pub fn snapshot(&self) -> Ruleset {
        let mut all = Ruleset::default();
        for (key, (_, rules)) in &self.entries {
            all.merge(&self.owned(key, rules));
        }
        all
    }

    /// The balancer chains that the Services' rules may reference.
    pub fn balancers(&self) -> BTreeSet<Balancer> {
        self.entries.values().flat_map(|(_, rules)| rules.balancers()).collect()
    }

    /// The allowed sources of each restricted frontend.
    pub fn source_ranges(&self) -> impl Iterator<Item = &SourceRanges> {
        let all =
            self.entries.iter().flat_map(|(key, (_, rules))| rules.source_ranges.iter().map(move |guard| (key, guard)));
        all.filter(|(key, (frontend, _))| self.owners.get(*frontend) == Some(*key)).map(|(_, (_, sources))| sources)
    }

    pub fn services(&self) -> Vec<Arc<ServiceEntry>> {
        self.entries.values().map(|(entry, _)| Arc::clone(entry)).collect()
    }

    fn owned(&self, key: &ServiceKey, rules: &Ruleset) -> Ruleset {
        let mut owned = rules.clone();
        owned.retain_frontends(|frontend| self.owners.get(frontend) == Some(key));
        owned
    }

    fn replace(&mut self, next: BTreeMap<ServiceKey, Option<Arc<ServiceEntry>>>) -> RulesetChange {
        let rendered: BTreeMap<ServiceKey, Option<(Arc<ServiceEntry>, Ruleset)>> = next
            .into_iter()
            .map(|(key, entry)| (key, entry.map(|e| (Arc::clone(&e), render_service(&e, self.family, self.resolver)))))
            .collect();

        let mut touched: BTreeSet<ServiceKey> = rendered.keys().cloned().collect();
        // Services that wait for a frontend that is now released change too.
        for (key, rules) in &rendered {
            let Some((_, before)) = self.entries.get(key) else {
                continue;
            };
            let kept = rules.as_ref().map(|(_, r)| r.frontends()).unwrap_or_default();
            for frontend in before.frontends().difference(&kept) {
                if self.owners.get(frontend) == Some(key) {
                    touched.extend(self.waiting.get(frontend).into_iter().flatten().cloned());
                }
            }
        }

        let mut change = RulesetChange::default();
        let mut members = BTreeSet::new();
        for key in &touched {
            if let Some((_, rules)) = self.entries.get(key) {
                members.extend(rules.members.iter().copied());
                change.old.merge(&self.owned(key, rules));
            }
        }
        for rules in rendered.values().flatten() {
            members.extend(rules.1.members.iter().copied());
        }
        change.old.members = self.present(&members);

        self.swap(rendered, &touched);
        for key in &touched {
            if let Some((_, rules)) = self.entries.get(key) {
                change.new.merge(&self.owned(key, rules));
            }
        }
        change.new.members = self.present(&members);
        change
    }

    fn swap(
        &mut self,
        rendered: BTreeMap<ServiceKey, Option<(Arc<ServiceEntry>, Ruleset)>>,
        touched: &BTreeSet<ServiceKey>,
    ) {
        for (key, entry) in rendered {
            let before = self.entries.remove(&key).map(|(_, rules)| rules).unwrap_or_default();
            let kept = entry.as_ref().map(|(_, rules)| rules.frontends()).unwrap_or_default();
            for frontend in before.frontends().difference(&kept) {
                self.release(frontend, &key);
            }

            for member in &before.members {
                let count = self.members.entry(*member).or_default();
                *count = count.saturating_sub(1);
                if *count == 0 {
                    self.members.remove(member);
                }
            }

            if let Some((service, rules)) = entry {
                for member in &rules.members {
                    *self.members.entry(*member).or_default() += 1;
                }
                self.entries.insert(key, (service, rules));
            }
        }

        for key in touched {
            let frontends = self.entries.get(key).map(|(_, rules)| rules.frontends()).unwrap_or_default();
            for frontend in frontends {
                let owner = self.owners.entry(frontend).or_insert_with(|| key.clone());
                if owner != key {
                    self.waiting.entry(frontend).or_default().insert(key.clone());
                } else if let Some(waiting) = self.waiting.get_mut(&frontend) {
                    waiting.remove(key);
                }
            }
        }
    }

    fn release(&mut self, frontend: &Frontend, key: &ServiceKey) {
        if self.owners.get(frontend) == Some(key) {
            self.owners.remove(frontend);
        }
        if let Some(waiting) = self.waiting.get_mut(frontend) {
            waiting.remove(key);
            if waiting.is_empty() {
                self.waiting.remove(frontend);
            }
        }
    }

    fn present(&self, members: &BTreeSet<AddressEntry>) -> BTreeSet<AddressEntry> {
        members.iter().copied().filter(|member| self.members.contains_key(member)).collect()
    }
}
