//! `RoleBinding` and `ClusterRoleBinding`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/rbac/rolebinding/strategy.go`
//! - strategy: `pkg/registry/rbac/clusterrolebinding/strategy.go`
//! - defaults: `pkg/apis/rbac/v1/defaults.go`
//! - validation: `pkg/apis/rbac/validation/validation.go`

use super::{GROUP, Scope, info};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text, wide};
use k8s_openapi::api::rbac::v1 as rbac;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set};
use serde_json::{Value, json};

/// Grants a role within a namespace.
pub struct RoleBinding;

/// Grants a role in the whole cluster.
pub struct ClusterRoleBinding;

const SUBJECT_KINDS: [&str; 3] = ["ServiceAccount", "User", "Group"];

fn defaults(object: &mut Value) {
    // Go clients send an empty string for an unset group.
    if object.text("roleRef.apiGroup").is_empty() {
        set(object, "roleRef.apiGroup", GROUP);
    }
    for subject in list_mut(object, "subjects") {
        if subject.text("apiGroup").is_empty() && matches!(subject.text("kind"), "User" | "Group") {
            set(subject, "apiGroup", GROUP);
        }
    }
}

fn cells(object: &Value, now: &str) -> Vec<Value> {
    let role = format!("{}/{}", object.text("roleRef.kind"), object.text("roleRef.name"));
    let subjects_of = |kind: &str| {
        let subjects = object.list("subjects").iter().filter(|subject| subject.text("kind") == kind);
        let names = subjects.map(|subject| match subject.text("namespace") {
            "" => subject.text("name").to_owned(),
            namespace => format!("{namespace}/{}", subject.text("name")),
        });
        Value::from(names.collect::<Vec<_>>().join(", "))
    };

    vec![
        columns::name(object),
        role.into(),
        columns::age(object, now),
        subjects_of("User"),
        subjects_of("Group"),
        subjects_of("ServiceAccount"),
    ]
}

impl Kind for RoleBinding {
    type Object = rbac::RoleBinding;

    const INFO: KindInfo = info("RoleBinding", "rolebindings", "rolebinding", Scope::Namespace);
    const CREATES_ON_UPDATE: bool = true;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text(
            "Role",
            "RoleRef can reference a Role in the current namespace or a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error. This field is immutable.",
        ),
        AGE,
        wide("Users", "Users in the roleBinding"),
        wide("Groups", "Groups in the roleBinding"),
        wide("ServiceAccounts", "ServiceAccounts in the roleBinding"),
    ];

    fn default(object: &mut Value) {
        defaults(object);
    }

    fn validate(object: &rbac::RoleBinding) -> Vec<Cause> {
        let mut causes = validate_role_ref(&object.role_ref, &["Role", "ClusterRole"]);
        causes.extend(validate_subjects(object.subjects.as_deref(), Scope::Namespace));
        causes
    }

    fn validate_update(new: &rbac::RoleBinding, old: &rbac::RoleBinding, _: Option<Subresource>) -> Vec<Cause> {
        validate_role_ref_unchanged(&new.role_ref, &old.role_ref)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        cells(object, now)
    }
}

impl Kind for ClusterRoleBinding {
    type Object = rbac::ClusterRoleBinding;

    const INFO: KindInfo = info("ClusterRoleBinding", "clusterrolebindings", "clusterrolebinding", Scope::Cluster);
    const CREATES_ON_UPDATE: bool = true;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text(
            "Role",
            "RoleRef can only reference a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error. This field is immutable.",
        ),
        AGE,
        wide("Users", "Users in the clusterRoleBinding"),
        wide("Groups", "Groups in the clusterRoleBinding"),
        wide("ServiceAccounts", "ServiceAccounts in the clusterRoleBinding"),
    ];

    fn default(object: &mut Value) {
        defaults(object);
    }

    fn validate(object: &rbac::ClusterRoleBinding) -> Vec<Cause> {
        let mut causes = validate_role_ref(&object.role_ref, &["ClusterRole"]);
        causes.extend(validate_subjects(object.subjects.as_deref(), Scope::Cluster));
        causes
    }

    fn validate_update(
        new: &rbac::ClusterRoleBinding,
        old: &rbac::ClusterRoleBinding,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        validate_role_ref_unchanged(&new.role_ref, &old.role_ref)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        cells(object, now)
    }
}

fn validate_role_ref(role: &rbac::RoleRef, kinds: &[&str]) -> Vec<Cause> {
    let mut causes = Vec::new();
    let group = role.api_group.as_deref().unwrap_or("");
    if group != GROUP {
        causes.push(Cause::not_supported("roleRef.apiGroup", group, &[GROUP]));
    }
    if !kinds.contains(&role.kind.as_str()) {
        causes.push(Cause::not_supported("roleRef.kind", &role.kind, kinds));
    }

    if role.name.is_empty() {
        causes.push(Cause::required("roleRef.name", ""));
    } else {
        causes.extend(invalid_each("roleRef.name", &role.name, format::path_segment(&role.name)));
    }

    causes
}

fn validate_subjects(subjects: Option<&[rbac::Subject]>, scope: Scope) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (at, subject) in subjects.unwrap_or_default().iter().enumerate() {
        let field = |name: &str| format!("subjects[{at}].{name}");
        if subject.name.is_empty() {
            causes.push(Cause::required(field("name"), ""));
        }

        let group = subject.api_group.as_deref().unwrap_or("");
        match subject.kind.as_str() {
            "ServiceAccount" => {
                if !subject.name.is_empty() {
                    causes.extend(invalid_each(&field("name"), &subject.name, format::dns_subdomain(&subject.name)));
                }
                if !group.is_empty() {
                    causes.push(Cause::not_supported(field("apiGroup"), group, &[""]));
                }
                if scope == Scope::Cluster && subject.namespace.as_deref().unwrap_or("").is_empty() {
                    causes.push(Cause::required(field("namespace"), ""));
                }
            }
            "User" | "Group" if group != GROUP => {
                causes.push(Cause::not_supported(field("apiGroup"), group, &[GROUP]));
            }
            "User" | "Group" => {}
            other => causes.push(Cause::not_supported(field("kind"), other, &SUBJECT_KINDS)),
        }
    }

    causes
}

/// `roleRef` is immutable, so that permission to edit a binding's subjects cannot be used to gain another role.
fn validate_role_ref_unchanged(new: &rbac::RoleRef, old: &rbac::RoleRef) -> Vec<Cause> {
    if new == old {
        return Vec::new();
    }
    let value = json!({ "APIGroup": new.api_group, "Kind": new.kind, "Name": new.name });
    vec![Cause::invalid("roleRef", value, "cannot change roleRef")]
}
