//! `rbac.authorization.k8s.io/v1`: roles and role bindings.

mod binding;
mod role;
#[cfg(test)]
mod tests;

pub use binding::{ClusterRoleBinding, RoleBinding};
pub use role::{ClusterRole, Role};

use crate::kind::KindInfo;

/// The RBAC API group.
pub const GROUP: &str = "rbac.authorization.k8s.io";

/// Whether a role or binding applies to one namespace or to the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Namespace,
    Cluster,
}

const fn info(kind: &'static str, plural: &'static str, singular: &'static str, scope: Scope) -> KindInfo {
    KindInfo {
        group: GROUP,
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        namespaced: matches!(scope, Scope::Namespace),
        subresources: &[],
        counts_generations: false,
    }
}
