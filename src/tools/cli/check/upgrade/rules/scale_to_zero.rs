//! Admission sees a Scale of zero replicas without `spec.replicas`, as in Kubernetes.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[POLICIES, WEBHOOKS], judge };

const API_VERSION: &str = "admissionregistration.k8s.io/v1";
const POLICIES: &[Source] = &[
    Source::new(API_VERSION, "ValidatingAdmissionPolicy", "validatingadmissionpolicies"),
    Source::new(API_VERSION, "MutatingAdmissionPolicy", "mutatingadmissionpolicies"),
];
const WEBHOOKS: &[Source] = &[
    Source::new(API_VERSION, "ValidatingWebhookConfiguration", "validatingwebhookconfigurations"),
    Source::new(API_VERSION, "MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
];

const POLICY_TEXT: &str = "reads spec.replicas, which a Scale of zero replicas lacks, so scaling to or from zero is denied, or with failurePolicy Ignore not checked";
const POLICY_REMEDY: &str = "Write `object.spec.?replicas.orValue(0)`.";
const WEBHOOK_TEXT: &str = "receives a Scale of zero replicas without spec.replicas";
const WEBHOOK_REMEDY: &str = "Make the webhook read a missing `replicas` as 0. One that is written in Go does so.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = Vec::new();

    for policy in POLICIES.iter().flat_map(|source| snapshot.list(*source)) {
        if matches_scale(policy.list("spec.matchConstraints.resourceRules")) && requires_replicas(policy.at("spec")) {
            entries.push(Problem::finding(POLICY_TEXT, POLICY_REMEDY).of(policy));
        }
    }

    for configuration in WEBHOOKS.iter().flat_map(|source| snapshot.list(*source)) {
        if configuration.list("webhooks").iter().any(|webhook| matches_scale(webhook.list("rules"))) {
            entries.push(Problem::unknown(WEBHOOK_TEXT, WEBHOOK_REMEDY).of(configuration));
        }
    }

    entries
}

fn matches_scale(rules: &[Value]) -> bool {
    let mut resources = rules.iter().flat_map(|rule| rule.list("resources")).filter_map(Value::as_str);

    resources.any(|resource| resource.ends_with("/scale") || resource.ends_with("/*"))
}

/// Searches all expressions at once, because a match condition or a variable may hold the test for the field.
fn requires_replicas(spec: &Value) -> bool {
    let text = spec.to_string();

    ["object", "oldObject"].iter().any(|root| {
        text.contains(&format!("{root}.spec.replicas")) && !text.contains(&format!("has({root}.spec.replicas)"))
    })
}
