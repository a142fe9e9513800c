//! Who has which rules, worked out of all roles and bindings.

use super::Rule;
use crate::auth::UserInfo;
use k8s_openapi::api::rbac::v1 as rbac;
use raftsman_api::selector::Selector;
use raftsman_state::{Object, Resource, View};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, LazyLock};

/// What decides on who has which rules. Asked about at each request.
static KINDS: LazyLock<[Resource; 4]> =
    LazyLock::new(|| ["clusterroles", "clusterrolebindings", "roles", "rolebindings"].map(resource));

fn resource(plural: &str) -> Resource {
    Resource::new("rbac.authorization.k8s.io", plural)
}

/// Which state of roles and bindings a view has.
pub(super) fn stamp(view: &View) -> [u64; 5] {
    let [a, b, c, d] = KINDS.each_ref().map(|kind| view.table(kind).map_or(0, raftsman_state::Table::newest));
    [view.epoch(), a, b, c, d]
}

/// The rules that a binding gives.
pub(super) struct Grant {
    pub(super) rules: Arc<[Rule]>,
    /// Binding and role, for messages. Shared by all subjects of the binding: names of both can be very long.
    pub(super) binding: Arc<str>,
    pub(super) subject: String,
}

#[derive(Default)]
struct BySubject {
    /// Service accounts too, by their names as users.
    users: HashMap<String, Vec<Grant>>,
    groups: HashMap<String, Vec<Grant>>,
}

pub(super) struct Grants {
    pub(super) stamp: [u64; 5],
    /// Rules of cluster roles by name, and of roles by namespace and name.
    cluster: BTreeMap<String, Arc<[Rule]>>,
    own: BTreeMap<(String, String), Arc<[Rule]>>,
    everywhere: BySubject,
    within: HashMap<String, BySubject>,
}

fn all<T: DeserializeOwned>(view: &View, plural: &str) -> impl Iterator<Item = (Arc<Object>, T)> {
    let objects: Vec<Arc<Object>> = view.list(&resource(plural), None).cloned().collect();
    objects.into_iter().filter_map(|object| {
        let read = serde_json::from_slice(&object.json).ok()?;
        Some((object, read))
    })
}

impl BySubject {
    /// What a subject has, where a binding of this namespace names it.
    fn of(&mut self, subject: &rbac::Subject, namespace: &str) -> &mut Vec<Grant> {
        match subject.kind.as_str() {
            "Group" => self.groups.entry(subject.name.clone()).or_default(),
            "ServiceAccount" => {
                let namespace = subject.namespace.as_deref().filter(|own| !own.is_empty()).unwrap_or(namespace);
                self.users.entry(UserInfo::service_account(namespace, &subject.name).name).or_default()
            }
            _ => self.users.entry(subject.name.clone()).or_default(),
        }
    }
}

impl Grants {
    pub(super) fn of(view: &View, stamp: [u64; 5]) -> Self {
        let roles = ClusterRoles(all(view, "clusterroles").map(|(_, role)| named(role)).collect());
        let cluster = roles.0.keys().map(|name| (name.clone(), roles.rules(name))).collect();
        let own: BTreeMap<(String, String), Arc<[Rule]>> = all::<rbac::Role>(view, "roles")
            .map(|(object, role)| {
                let at = (object.key.namespace().to_owned(), object.key.name().to_owned());
                (at, role.rules.unwrap_or_default().into_iter().map(Rule::from).collect())
            })
            .collect();
        let mut grants = Self { stamp, cluster, own, everywhere: BySubject::default(), within: HashMap::new() };
        for (object, binding) in all::<rbac::ClusterRoleBinding>(view, "clusterrolebindings") {
            let Some(rules) = grants.role(&binding.role_ref, "") else { continue };
            let by = format!("ClusterRoleBinding {:?}", object.key.name());
            bind(&mut grants.everywhere, &rules, &by, &binding.role_ref, binding.subjects, "");
        }
        for (object, binding) in all::<rbac::RoleBinding>(view, "rolebindings") {
            let namespace = object.key.namespace();
            let Some(rules) = grants.role(&binding.role_ref, namespace) else { continue };
            let by = format!("RoleBinding \"{}/{namespace}\"", object.key.name());
            let within = grants.within.entry(namespace.to_owned()).or_default();
            bind(within, &rules, &by, &binding.role_ref, binding.subjects, namespace);
        }
        grants
    }

    /// The rules of the role that a binding in this namespace names.
    pub(super) fn role(&self, role: &rbac::RoleRef, namespace: &str) -> Option<Arc<[Rule]>> {
        match role.kind.as_str() {
            "Role" => self.own.get(&(namespace.to_owned(), role.name.clone())).cloned(),
            _ => self.cluster.get(&role.name).cloned(),
        }
    }

    /// What a user has for the whole cluster, and in this namespace.
    pub(super) fn to<'a>(&'a self, user: &'a UserInfo, namespace: &str) -> impl Iterator<Item = &'a Grant> {
        let places = std::iter::once(&self.everywhere).chain(self.within.get(namespace));
        let found = places.flat_map(move |place| {
            let groups = user.groups.iter().filter_map(move |group| place.groups.get(group.as_str()));
            place.users.get(user.name.as_str()).into_iter().chain(groups)
        });
        found.flatten()
    }
}

fn bind(
    place: &mut BySubject,
    rules: &Arc<[Rule]>,
    by: &str,
    role: &rbac::RoleRef,
    subjects: Option<Vec<rbac::Subject>>,
    namespace: &str,
) {
    let binding: Arc<str> = format!("{by} of {} {:?}", role.kind, role.name).into();
    for subject in subjects.unwrap_or_default() {
        let whom = match (&subject.namespace, subject.kind.as_str()) {
            (Some(namespace), "ServiceAccount") => format!("{}/{namespace}", subject.name),
            _ => subject.name.clone(),
        };
        let grants = place.of(&subject, namespace);
        // A subject that is listed many times would have its rules searched as often, in every request.
        if !grants.last().is_some_and(|last| Arc::ptr_eq(&last.rules, rules)) {
            let subject = format!("{} {whom:?}", subject.kind);
            grants.push(Grant { rules: rules.clone(), binding: binding.clone(), subject });
        }
    }
}

fn named(role: rbac::ClusterRole) -> (String, rbac::ClusterRole) {
    (role.metadata.name.clone().unwrap_or_default(), role)
}

struct ClusterRoles(BTreeMap<String, rbac::ClusterRole>);

impl ClusterRoles {
    /// A role's own rules and those of all that it takes together, each role once.
    fn rules(&self, name: &str) -> Arc<[Rule]> {
        let (mut seen, mut rules) = (BTreeSet::new(), Vec::new());
        self.collect(name, &mut seen, &mut rules);
        rules.into()
    }

    fn collect<'a>(&'a self, name: &'a str, seen: &mut BTreeSet<&'a str>, rules: &mut Vec<Rule>) {
        let Some(role) = self.0.get(name).filter(|_| seen.insert(name)) else { return };
        for rule in role.rules.iter().flatten().cloned().map(Rule::from) {
            if !rules.contains(&rule) {
                rules.push(rule);
            }
        }
        let selectors = role.aggregation_rule.iter().flat_map(|rule| rule.cluster_role_selectors.iter().flatten());
        for selector in selectors.filter_map(|selector| Selector::from_label_selector(selector).ok()) {
            for (other, found) in &self.0 {
                let labels = found.metadata.labels.as_ref();
                if selector.matches(|key| labels.and_then(|labels| labels.get(key)).map(String::as_str)) {
                    self.collect(other, seen, rules);
                }
            }
        }
    }
}
