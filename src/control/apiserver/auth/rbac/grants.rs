//! An index from subjects to their rules, built from all roles and bindings.

use super::Rule;
use crate::auth::UserInfo;
use k8s_openapi::api::rbac::v1 as rbac;
use raftsman_apimachinery::selector::Selector;
use raftsman_decode::{FromJson, decoded};
use raftsman_state::{Object, Resource, View};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, LazyLock};

/// The resources that grants depend on. Checked for changes on each request.
static KINDS: LazyLock<[Resource; 4]> =
    LazyLock::new(|| ["clusterroles", "clusterrolebindings", "roles", "rolebindings"].map(resource));

fn resource(plural: &str) -> Resource {
    Resource::new("rbac.authorization.k8s.io", plural)
}

/// Identifies the version of the roles and bindings in a view.
pub(super) fn stamp(view: &View) -> [u64; 5] {
    let [a, b, c, d] = KINDS.each_ref().map(|kind| view.table(kind).map_or(0, raftsman_state::Table::newest_revision));
    [view.epoch(), a, b, c, d]
}

/// The rules that a binding grants to one subject.
pub(super) struct Grant {
    pub(super) rules: Arc<[Rule]>,
    /// Binding and role, for messages. Shared by all subjects of the binding: names of both can be very long.
    pub(super) binding: Arc<str>,
    pub(super) subject: String,
}

#[derive(Default)]
struct BySubject {
    /// Includes service accounts, by their user names.
    users: HashMap<String, Vec<Grant>>,
    groups: HashMap<String, Vec<Grant>>,
}

pub(super) struct Grants {
    pub(super) stamp: [u64; 5],
    /// Rules of cluster roles by name, and of roles by namespace and name.
    cluster_roles: BTreeMap<String, Arc<[Rule]>>,
    namespaced_roles: BTreeMap<(String, String), Arc<[Rule]>>,
    cluster_wide: BySubject,
    by_namespace: HashMap<String, BySubject>,
}

fn list_typed<T: FromJson>(view: &View, plural: &str) -> impl Iterator<Item = (Arc<Object>, T)> {
    let objects: Vec<Arc<Object>> = view.list(&resource(plural), None).cloned().collect();
    objects.into_iter().filter_map(|object| {
        let typed = decoded(&object.json()).ok()?;
        Some((object, typed))
    })
}

impl BySubject {
    /// The grants of a subject named by a binding in this namespace.
    fn entry(&mut self, subject: &rbac::Subject, namespace: &str) -> &mut Vec<Grant> {
        match subject.kind.as_str() {
            "Group" => self.groups.entry(subject.name.clone()).or_default(),
            "ServiceAccount" => {
                let namespace = subject.namespace.as_deref().filter(|given| !given.is_empty()).unwrap_or(namespace);
                self.users.entry(UserInfo::service_account(namespace, &subject.name).name).or_default()
            }
            _ => self.users.entry(subject.name.clone()).or_default(),
        }
    }
}

impl Grants {
    pub(super) fn build(view: &View, stamp: [u64; 5]) -> Self {
        let roles = ClusterRoles(list_typed(view, "clusterroles").map(|(_, role)| named(role)).collect());
        let cluster_roles = roles.0.keys().map(|name| (name.clone(), roles.rules(name))).collect();
        let namespaced_roles: BTreeMap<(String, String), Arc<[Rule]>> = list_typed::<rbac::Role>(view, "roles")
            .map(|(object, role)| {
                let key = (object.key.namespace().to_owned(), object.key.name().to_owned());
                (key, role.rules.unwrap_or_default().into_iter().map(Rule::from).collect())
            })
            .collect();

        let mut grants = Self {
            stamp,
            cluster_roles,
            namespaced_roles,
            cluster_wide: BySubject::default(),
            by_namespace: HashMap::new(),
        };

        for (object, binding) in list_typed::<rbac::ClusterRoleBinding>(view, "clusterrolebindings") {
            let Some(rules) = grants.role(&binding.role_ref, "") else { continue };
            let binding_name = format!("ClusterRoleBinding {:?}", object.key.name());
            bind(&mut grants.cluster_wide, &rules, &binding_name, &binding.role_ref, binding.subjects, "");
        }

        for (object, binding) in list_typed::<rbac::RoleBinding>(view, "rolebindings") {
            let namespace = object.key.namespace();
            let Some(rules) = grants.role(&binding.role_ref, namespace) else { continue };
            let binding_name = format!("RoleBinding \"{}/{namespace}\"", object.key.name());
            let by_namespace = grants.by_namespace.entry(namespace.to_owned()).or_default();
            bind(by_namespace, &rules, &binding_name, &binding.role_ref, binding.subjects, namespace);
        }

        grants
    }

    /// The rules of the role that a binding in this namespace names.
    pub(super) fn role(&self, role: &rbac::RoleRef, namespace: &str) -> Option<Arc<[Rule]>> {
        match role.kind.as_str() {
            "Role" => self.namespaced_roles.get(&(namespace.to_owned(), role.name.clone())).cloned(),
            _ => self.cluster_roles.get(&role.name).cloned(),
        }
    }

    /// A user's cluster-wide grants and those in this namespace.
    pub(super) fn for_user<'a>(&'a self, user: &'a UserInfo, namespace: &str) -> impl Iterator<Item = &'a Grant> {
        let scopes = std::iter::once(&self.cluster_wide).chain(self.by_namespace.get(namespace));
        let grants = scopes.flat_map(move |scope| {
            let groups = user.groups.iter().filter_map(move |group| scope.groups.get(group.as_str()));
            scope.users.get(user.name.as_str()).into_iter().chain(groups)
        });
        grants.flatten()
    }
}

fn bind(
    scope: &mut BySubject,
    rules: &Arc<[Rule]>,
    binding_name: &str,
    role: &rbac::RoleRef,
    subjects: Option<Vec<rbac::Subject>>,
    namespace: &str,
) {
    let binding: Arc<str> = format!("{binding_name} of {} {:?}", role.kind, role.name).into();
    for subject in subjects.unwrap_or_default() {
        let subject_name = match (&subject.namespace, subject.kind.as_str()) {
            (Some(namespace), "ServiceAccount") => format!("{}/{namespace}", subject.name),
            _ => subject.name.clone(),
        };

        let grants = scope.entry(&subject, namespace);
        // A subject that is listed many times would have its rules searched as often, in every request.
        if !grants.last().is_some_and(|last| Arc::ptr_eq(&last.rules, rules)) {
            let subject = format!("{} {subject_name:?}", subject.kind);
            grants.push(Grant { rules: rules.clone(), binding: binding.clone(), subject });
        }
    }
}

fn named(role: rbac::ClusterRole) -> (String, rbac::ClusterRole) {
    (role.metadata.name.clone().unwrap_or_default(), role)
}

struct ClusterRoles(BTreeMap<String, rbac::ClusterRole>);

impl ClusterRoles {
    /// A role's own rules and those of all roles that it aggregates, each role once.
    fn rules(&self, name: &str) -> Arc<[Rule]> {
        let mut seen = BTreeSet::new();
        let mut rules = Vec::new();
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
            for (other_name, other_role) in &self.0 {
                let labels = other_role.metadata.labels.as_ref();
                if selector.matches(|key| labels.and_then(|labels| labels.get(key)).map(String::as_str)) {
                    self.collect(other_name, seen, rules);
                }
            }
        }
    }
}
