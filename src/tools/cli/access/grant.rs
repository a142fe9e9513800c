//! The objects of one person's access to one namespace: a service account, and a RoleBinding for it.
//!
//! A client certificate would need no account, but the API cannot take one back.

use super::RBAC_PATH;
use anyhow::ensure;
use raftsman_api::access::ACCOUNTS_NAMESPACE;
use raftsman_config::is_dns_label;
use serde_json::{Value, json};

/// Label of a grant's RoleBinding: the person's name.
pub(super) const PERSON_LABEL: &str = "raftsman.io/access";
/// Annotation of a grant's RoleBinding: when its token expires.
pub(super) const EXPIRY_ANNOTATION: &str = "raftsman.io/access-expires";

pub(super) struct Grant<'a> {
    person: &'a str,
    namespace: &'a str,
}

impl<'a> Grant<'a> {
    pub(super) fn new(person: &'a str, namespace: &'a str) -> anyhow::Result<Self> {
        ensure!(is_dns_label(person), "{person:?} cannot name a person: use lower-case letters, digits and -");
        ensure!(is_dns_label(namespace), "{namespace:?} is not the name of a namespace");
        ensure!(
            namespace != ACCOUNTS_NAMESPACE,
            "namespace {namespace} holds the accounts of all grants; choose another one with -n"
        );

        Ok(Self { person, namespace })
    }

    /// Neither part contains a dot, so no two grants share an account.
    fn account_name(&self) -> String {
        format!("{}.{}", self.person, self.namespace)
    }

    fn binding_name(&self) -> String {
        format!("raftsman-access-{}", self.person)
    }

    pub(super) fn accounts_path() -> String {
        format!("/api/v1/namespaces/{ACCOUNTS_NAMESPACE}/serviceaccounts")
    }

    pub(super) fn account_path(&self) -> String {
        format!("{}/{}", Self::accounts_path(), self.account_name())
    }

    pub(super) fn bindings_path(&self) -> String {
        format!("{RBAC_PATH}/namespaces/{}/rolebindings", self.namespace)
    }

    pub(super) fn binding_path(&self) -> String {
        format!("{}/{}", self.bindings_path(), self.binding_name())
    }

    pub(super) fn account(&self) -> Value {
        json!({ "metadata": { "name": self.account_name() } })
    }

    pub(super) fn binding(&self, role: &str, expiry: &str) -> Value {
        json!({
            "metadata": {
                "name": self.binding_name(),
                "labels": { PERSON_LABEL: self.person },
                "annotations": { EXPIRY_ANNOTATION: expiry },
            },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role },
            "subjects": [{ "kind": "ServiceAccount", "namespace": ACCOUNTS_NAMESPACE, "name": self.account_name() }],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_names_that_could_reach_another_grant() {
        assert!(Grant::new("jane", "shop").is_ok());

        for (person, namespace) in [("jane.doe", "shop"), ("", "shop"), ("jane", "../x"), ("jane", ACCOUNTS_NAMESPACE)]
        {
            assert!(Grant::new(person, namespace).is_err(), "{person} in {namespace}");
        }
    }
}
