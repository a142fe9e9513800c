//! Checks that defaults and validation messages match kube-apiserver's.

use crate::kinds::tests::strategy::{assert_rejected, create, yaml};
use serde_json::json;

#[test]
fn levels_get_upstream_defaults_and_errors() {
    let level = create(&yaml(
        "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: l}, spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {queues: 32}}}}}",
    ))
    .unwrap();
    assert_eq!(
        level["spec"],
        json!({ "type": "Limited", "limited": {
            "nominalConcurrencyShares": 30, "lendablePercent": 0,
            "limitResponse": { "type": "Queue", "queuing": { "queues": 32, "handSize": 8, "queueLengthLimit": 50 } },
        } })
    );

    assert_rejected(
        "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: l}, spec: {type: Limited, limited: {lendablePercent: 101, limitResponse: {type: Queue, queuing: {queues: 1024, handSize: 7}}}}}",
        &[
            "spec.limited.limitResponse.queuing.handSize: Invalid value: 7: required entropy bits of deckSize 1024 and handSize 7 should not be greater than 60",
            "spec.limited.lendablePercent: Invalid value: 101: must be between 0 and 100, inclusive",
        ],
    );

    assert_rejected(
        "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: exempt}, spec: {type: Limited}}",
        &[
            "spec.type: Invalid value: \"Limited\": must be 'Exempt' if and only if `name` is 'exempt'",
            "spec.limited: Required value: must not be empty when type is Limited",
            "spec: Invalid value: {\"type\":\"Limited\"}: spec of 'exempt' except the 'spec.exempt' field must equal the fixed value",
        ],
    );

    let lends = "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: exempt}, spec: {type: Exempt, exempt: {lendablePercent: 5}}}";
    assert!(create(&yaml(lends)).is_ok());
}

#[test]
fn schemas_get_upstream_defaults_and_errors() {
    let schema = create(&yaml(
        "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: s}, spec: {priorityLevelConfiguration: {name: exempt}}}",
    ))
    .unwrap();
    assert_eq!(schema["spec"]["matchingPrecedence"], 1000);

    assert_rejected(
        "
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: s}
spec:
  matchingPrecedence: 1
  distinguisherMethod: {type: ByColour}
  priorityLevelConfiguration: {name: ''}
  rules:
  - subjects: [{kind: User, group: {name: a}}, {kind: ServiceAccount, serviceAccount: {name: '*'}}]
  - subjects: [{kind: Group, group: {name: a}}]
    resourceRules: [{verbs: [sing], apiGroups: ['*', a], resources: [], namespaces: [A]}]
    nonResourceRules: [{verbs: ['*'], nonResourceURLs: [/a/*, /a*/b, x]}]
",
        &[
            "spec.matchingPrecedence: Invalid value: 1: only the schema named 'exempt' may have matchingPrecedence 1",
            "spec.distinguisherMethod.type: Unsupported value: \"ByColour\": supported values: \"ByNamespace\", \"ByUser\"",
            "spec.priorityLevelConfiguration.name: Required value: must reference a priority level",
            "spec.rules[0].subjects[0].group: Forbidden: group is forbidden when subject kind is not 'Group'",
            "spec.rules[0].subjects[0].user: Required value: user is required when subject kind is 'User'",
            "spec.rules[0].subjects[1].serviceAccount.namespace: Required value: must specify namespace for service account",
            "spec.rules[0]: Required value: at least one of resourceRules and nonResourceRules has to be non-empty",
            "spec.rules[1].resourceRules[0].verbs: Unsupported value: ",
            "spec.rules[1].resourceRules[0].apiGroups: Invalid value: [\"*\",\"a\"]: if '*' is present, must not specify other api groups",
            "spec.rules[1].resourceRules[0].resources: Required value: resource rules must supply at least one resource",
            "spec.rules[1].resourceRules[0].namespaces[0]: Invalid value: \"A\": each member of this list must be '*' or",
            "spec.rules[1].nonResourceRules[0].nonResourceURLs[1]: Invalid value: \"/a*/b\": wildcard can only do suffix",
            "spec.rules[1].nonResourceRules[0].nonResourceURLs[2]: Invalid value: \"x\": must start with slash",
        ],
    );

    assert_rejected(
        "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: catch-all}, spec: {priorityLevelConfiguration: {name: a}}}",
        &["spec: Invalid value: {"],
    );
}
