//! An index from subjects to their rules.

use super::Rule;
use super::cluster_roles::ClusterRoles;
use crate::auth::UserInfo;
use crate::derived::{Difference, Index, PersistentMap, edit_nested};
use k8s_openapi::api::rbac::v1 as rbac;
use raftsman_decode::decoded;
use raftsman_state::Object;
use std::sync::Arc;

/// The resources that grants depend on.
pub(super) const RESOURCES: [&str; 4] = [CLUSTER_ROLES, CLUSTER_ROLE_BINDINGS, ROLES, ROLE_BINDINGS];

const CLUSTER_ROLES: &str = "rbac.authorization.k8s.io/clusterroles";
const CLUSTER_ROLE_BINDINGS: &str = "rbac.authorization.k8s.io/clusterrolebindings";
const ROLES: &str = "rbac.authorization.k8s.io/roles";
const ROLE_BINDINGS: &str = "rbac.authorization.k8s.io/rolebindings";

/// How a binding and one of its subjects are named in messages.
pub(super) struct Grant {
    /// Binding and role. Shared by all subjects of the binding: names of both can be very long.
    pub(super) binding: Arc<str>,
    pub(super) subject: String,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum RoleName {
    Cluster(Arc<str>),
    /// In the binding's namespace.
    Namespaced(Arc<str>),
}

impl From<&rbac::RoleRef> for RoleName {
    fn from(role: &rbac::RoleRef) -> Self {
        let name = role.name.as_str().into();
        if role.kind == "Role" { Self::Namespaced(name) } else { Self::Cluster(name) }
    }
}

/// A subject's grants by role, and then by the binding's name. A request searches a role's rules once, however many
/// bindings lead to it.
type ByRole = PersistentMap<RoleName, PersistentMap<Arc<str>, Grant>>;

/// By the binding's namespace, which is empty for a ClusterRoleBinding, and then by the subject's name.
type BySubject = PersistentMap<Arc<str>, PersistentMap<String, ByRole>>;

type RulesByName = PersistentMap<Arc<str>, Arc<[Rule]>>;

/// Bindings refer to roles by name, so a change to a role touches none of them.
#[derive(Clone, Default)]
pub(super) struct Grants {
    cluster_roles: ClusterRoles,
    /// By namespace and name.
    roles: PersistentMap<Arc<str>, RulesByName>,
    /// Includes service accounts, by their user names.
    users: BySubject,
    groups: BySubject,
}

impl Index for Grants {
    fn apply(&mut self, differences: &[Difference<'_>]) {
        let mut cluster_roles = Vec::new();
        for difference in differences {
            match difference.key.resource.as_str() {
                CLUSTER_ROLES => cluster_roles.push(difference),
                ROLES => self.apply_role(difference),
                _ => self.apply_binding(difference),
            }
        }

        self.cluster_roles.apply(&cluster_roles);
    }
}

impl Grants {
    fn apply_role(&mut self, Difference { key, new, .. }: &Difference<'_>) {
        let role = new.and_then(|object| decoded::<rbac::Role>(&object.json()).ok());
        let rules = role.map(|role| role.rules.into_iter().flatten().map(Rule::from).collect());

        edit_nested(&mut self.roles, key.object.namespace.clone(), |roles| match rules {
            Some(rules) => roles.insert_mut(key.object.name.clone(), rules),
            None => {
                roles.remove_mut(key.name());
            }
        });
    }

    fn apply_binding(&mut self, Difference { key, old, new }: &Difference<'_>) {
        let namespace = &key.object.namespace;

        if let Some(Binding { role, subjects, .. }) = old.and_then(|object| Binding::decode(object)) {
            for subject in &subjects {
                self.edit_grants(namespace, subject, &role, |grants| _ = grants.remove_mut(key.name()));
            }
        }

        if let Some(Binding { role, subjects, description }) = new.and_then(|object| Binding::decode(object)) {
            // In reverse, so that the first mention of a subject stays.
            for subject in subjects.iter().rev() {
                let grant = Grant { binding: description.clone(), subject: describe(subject) };
                self.edit_grants(namespace, subject, &role, |grants| grants.insert_mut(key.object.name.clone(), grant));
            }
        }
    }

    /// Edits the grants of a role to a subject that is named by a binding in this namespace.
    fn edit_grants(
        &mut self,
        namespace: &Arc<str>,
        subject: &rbac::Subject,
        role: &RoleName,
        edit: impl FnOnce(&mut PersistentMap<Arc<str>, Grant>),
    ) {
        let (by_subject, name) = match subject.kind.as_str() {
            "Group" => (&mut self.groups, subject.name.clone()),
            "ServiceAccount" => {
                let namespace = subject.namespace.as_deref().filter(|given| !given.is_empty()).unwrap_or(namespace);
                (&mut self.users, UserInfo::service_account(namespace, &subject.name).name)
            }
            _ => (&mut self.users, subject.name.clone()),
        };

        edit_nested(by_subject, namespace.clone(), |subjects| {
            edit_nested(subjects, name, |roles| edit_nested(roles, role.clone(), edit));
        });
    }

    /// The rules of the role that a binding in this namespace names.
    pub(super) fn role(&self, role: &rbac::RoleRef, namespace: &str) -> Option<&Arc<[Rule]>> {
        self.rules(&role.into(), namespace)
    }

    fn rules(&self, role: &RoleName, namespace: &str) -> Option<&Arc<[Rule]>> {
        match role {
            RoleName::Cluster(name) => self.cluster_roles.rules(name),
            RoleName::Namespaced(name) => self.roles.get(namespace)?.get(name),
        }
    }

    /// A user's cluster-wide roles and those in this namespace: the rules of each, and a binding that grants them.
    pub(super) fn for_user<'a>(
        &'a self,
        user: &'a UserInfo,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<[Rule]>, &'a Grant)> {
        let scopes = std::iter::once("").chain(Some(namespace).filter(|namespace| !namespace.is_empty()));

        scopes.flat_map(move |scope| {
            let own = self.users.get(scope).and_then(|users| users.get(user.name.as_str()));
            let groups = self.groups.get(scope);
            let of_groups = user.groups.iter().filter_map(move |group| groups?.get(group.as_str()));

            let roles = own.into_iter().chain(of_groups).flatten();
            roles.filter_map(move |(role, grants)| Some((self.rules(role, scope)?, grants.first()?.1)))
        })
    }
}

/// A RoleBinding or ClusterRoleBinding.
struct Binding {
    role: RoleName,
    subjects: Vec<rbac::Subject>,
    description: Arc<str>,
}

impl Binding {
    fn decode(object: &Object) -> Option<Self> {
        let name = object.key.name();
        let (role, subjects, binding) = if object.key.resource.as_str() == CLUSTER_ROLE_BINDINGS {
            let binding: rbac::ClusterRoleBinding = decoded(&object.json()).ok()?;
            (binding.role_ref, binding.subjects, format!("ClusterRoleBinding {name:?}"))
        } else {
            let binding: rbac::RoleBinding = decoded(&object.json()).ok()?;
            (binding.role_ref, binding.subjects, format!("RoleBinding \"{name}/{}\"", object.key.namespace()))
        };

        let description = format!("{binding} of {} {:?}", role.kind, role.name).into();
        Some(Self { role: RoleName::from(&role), subjects: subjects.unwrap_or_default(), description })
    }
}

fn describe(subject: &rbac::Subject) -> String {
    let name = match (&subject.namespace, subject.kind.as_str()) {
        (Some(namespace), "ServiceAccount") => format!("{}/{namespace}", subject.name),
        _ => subject.name.clone(),
    };

    format!("{} {name:?}", subject.kind)
}
