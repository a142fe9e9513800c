//! The implicit policy of a tenant namespace.

use super::facts::label;
use super::translate::{TranslatedPolicy, translate};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use raftsman_api::tenant;
use raftsman_state::Object;

pub fn is_tenant(namespace: &Object) -> bool {
    tenant::is_tenant(label(&namespace.meta.labels, tenant::LABEL))
}

/// Admits the namespace's own pods and those of non-tenants. It is an allowlist, so that another tenant's new pod is
/// denied before its address is known.
pub fn policy(namespace: &str) -> TranslatedPolicy {
    let peers = vec![
        NetworkPolicyPeer { pod_selector: Some(LabelSelector::default()), ..NetworkPolicyPeer::default() },
        by_tenant_label("DoesNotExist", None),
        by_tenant_label("In", Some(vec!["false".to_owned()])),
    ];
    let rule = NetworkPolicyIngressRule { from: Some(peers), ports: None };
    let spec = NetworkPolicySpec { ingress: Some(vec![rule]), ..NetworkPolicySpec::default() };

    let mut translated = translate(&namespace.into(), &NetworkPolicy { spec: Some(spec), ..NetworkPolicy::default() });
    translated.policy.default_ingress = translated.policy.ingress.take();

    translated
}

fn by_tenant_label(operator: &str, values: Option<Vec<String>>) -> NetworkPolicyPeer {
    let requirement = LabelSelectorRequirement { key: tenant::LABEL.to_owned(), operator: operator.to_owned(), values };
    let selector = LabelSelector { match_expressions: Some(vec![requirement]), match_labels: None };

    NetworkPolicyPeer { namespace_selector: Some(selector), ..NetworkPolicyPeer::default() }
}
