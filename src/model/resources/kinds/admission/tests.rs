//! Checks that defaults and validation messages match kube-apiserver's.

use crate::kinds::tests::strategy::{assert_rejected, create, update, yaml};
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

const HOOKS: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: hooks}
webhooks:
- name: pods.hooks.example.com
  clientConfig: {service: {name: hook, namespace: default}}
  sideEffects: None
  admissionReviewVersions: [v1]
  rules: [{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]}]
";

const POLICY: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: few.example.com}
spec:
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]}
  validations: [{expression: object.spec.replicas <= 5}]
";

#[test]
fn webhooks_get_upstream_defaults_and_bump_generation() {
    let created = create(&yaml(HOOKS)).unwrap();
    assert_eq!(
        created["webhooks"][0],
        json!({
            "name": "pods.hooks.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": { "service": { "name": "hook", "namespace": "default", "port": 443 } },
            "rules": [{
                "operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "scope": "*",
            }],
            "failurePolicy": "Fail", "matchPolicy": "Equivalent", "namespaceSelector": {}, "objectSelector": {},
            "timeoutSeconds": 10, "reinvocationPolicy": "Never",
        })
    );

    let mut changed = created.clone();
    changed["webhooks"][0]["timeoutSeconds"] = 5.into();
    assert_eq!(update(&changed, &created, None).unwrap().int("metadata.generation"), Some(2));
}

#[test]
fn invalid_webhooks_get_upstream_errors() {
    assert_rejected(
        "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: hooks}
webhooks:
- name: short
  clientConfig: {url: 'http://me@x.example.com/a?b=c'}
  failurePolicy: Perhaps
  timeoutSeconds: 31
  rules: [{operations: ['*', CREATE, GET], apiGroups: [], apiVersions: [''], resources: ['*', pods, 'pods/*', pods/exec]}]
  matchConditions: [{name: a b, expression: ' '}, {name: x, expression: object1 == 1}, {name: z, expression: object.spec.x}]
- name: two.example.com
  clientConfig: {}
  sideEffects: Some
  admissionReviewVersions: [v2, v2]
",
        &[
            "webhooks[0].name: Invalid value: \"short\": should be a domain with at least three segments",
            "webhooks[0].rules[0].operations: Invalid value: [\"*\",\"CREATE\",\"GET\"]: if '*' is present, must not specify other operations",
            "webhooks[0].rules[0].operations[2]: Unsupported value: \"GET\": supported values: \"*\", \"CONNECT\", \"CREATE\", \"DELETE\", \"UPDATE\"",
            "webhooks[0].rules[0].apiGroups: Required value",
            "webhooks[0].rules[0].apiVersions[0]: Required value",
            "webhooks[0].rules[0].resources[3]: Invalid value: \"pods/exec\": if 'pods/*' is present, must not specify pods/exec",
            "webhooks[0].rules[0].resources: Invalid value: [\"*\",\"pods\",\"pods/*\",\"pods/exec\"]: if '*' is present, must not specify other resources without subresources",
            "webhooks[0].failurePolicy: Unsupported value: \"Perhaps\": supported values: \"Fail\", \"Ignore\"",
            "webhooks[0].sideEffects: Required value: must specify one of None, NoneOnDryRun",
            "webhooks[0].timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds",
            "webhooks[0].clientConfig.url: Invalid value: \"http\": 'https' is the only allowed URL scheme; desired format: https://host[/path]",
            "webhooks[0].clientConfig.url: Invalid value: \"me\": user information is not permitted in the URL",
            "webhooks[0].clientConfig.url: Invalid value: \"b=c\": query parameters are not permitted in the URL",
            "webhooks[0].matchConditions[0].expression: Required value",
            "webhooks[0].matchConditions[0].name: Invalid value: \"a b\": name part must consist of",
            "webhooks[0].matchConditions[1].expression: Invalid value: \"object1 == 1\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'object1'",
            "webhooks[0].matchConditions[2].expression: Invalid value: \"object.spec.x\": must evaluate to bool",
            "webhooks[0].admissionReviewVersions: Required value: must specify one of v1, v1beta1",
            "webhooks[1].sideEffects: Unsupported value: \"Some\": supported values: \"None\", \"NoneOnDryRun\"",
            "webhooks[1].clientConfig: Required value: exactly one of url or service is required",
            "webhooks[1].admissionReviewVersions[1]: Invalid value: \"v2\": duplicate version",
            "webhooks[1].admissionReviewVersions: Invalid value: [\"v2\",\"v2\"]: must include at least one of v1, v1beta1",
        ],
    );
}

#[test]
fn policy_gets_upstream_defaults() {
    let created = create(&yaml(POLICY)).unwrap();

    assert_eq!(
        created["spec"],
        json!({
            "failurePolicy": "Fail",
            "matchConstraints": {
                "matchPolicy": "Equivalent", "namespaceSelector": {}, "objectSelector": {},
                "resourceRules": [{
                    "operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"],
                    "resources": ["deployments"], "scope": "*",
                }],
            },
            "validations": [{ "expression": "object.spec.replicas <= 5" }],
        })
    );
    assert_eq!((&created["status"], created.int("metadata.generation")), (&json!({}), Some(1)));
}

#[test]
fn invalid_policies_get_upstream_errors() {
    assert_rejected(
        "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: p}, spec: {paramKind: {apiVersion: a/b/c}}}",
        &[
            "spec.paramKind.apiVersion: Invalid value: \"a/b/c\": unexpected GroupVersion string: a/b/c",
            "spec.paramKind.kind: Required value",
            "spec.matchConstraints: Required value",
            "spec.validations: Required value: validations or auditAnnotations must contain at least one item",
            "spec.auditAnnotations: Required value: validations or auditAnnotations must contain at least one item",
        ],
    );

    let mut policy = yaml(POLICY);
    set(&mut policy, "spec.variables", json!([{ "name": "in", "expression": "1" }]));
    set(&mut policy, "spec.validations", json!([{ "expression": "", "message": "a\nb", "reason": "Why" }]));
    set(&mut policy, "spec.auditAnnotations", json!([{ "key": "a b", "valueExpression": "'x'" }]));

    let causes = create(&policy).unwrap_err();
    let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).collect();
    assert_eq!(
        fields,
        [
            "spec.variables[0].name",
            "spec.validations[0].expression",
            "spec.validations[0].message",
            "spec.validations[0].reason",
            "spec.auditAnnotations[0].key",
        ]
    );

    assert_rejected(
        "
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: p}
spec:
  matchConstraints: {resourceRules: [{operations: [DELETE], apiGroups: [''], apiVersions: [v1], resources: [pods]}]}
  mutations: [{patchType: JSONPatch, applyConfiguration: {expression: 'Object{}'}}, {patchType: ApplyConfiguration, applyConfiguration: {expression: '1'}}, {patchType: JSONPatch, jsonPatch: {expression: '[JSONPatch{op: \"remove\", path: \"/a\"}]'}}]
",
        &[
            "spec.matchConstraints.resourceRules.operations: Unsupported value: \"DELETE\"",
            "spec.mutations[0].jsonPatch: Required value: must be specified when patchType is JSONPatch",
            "spec.mutations[0].applyConfiguration: Invalid value: \"{applyConfiguration}\": must not be specified when",
            "spec.mutations[1].applyConfiguration.expression: Invalid value: \"1\": must evaluate to Object",
            "spec.reinvocationPolicy: Required value",
        ],
    );

    assert_rejected(
        "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: b}, spec: {policyName: p, validationActions: [Deny, Warn], paramRef: {name: x, selector: {}}}}",
        &[
            "spec.paramRef.name: Forbidden: name and selector are mutually exclusive",
            "spec.paramRef.selector: Forbidden: name and selector are mutually exclusive",
            "spec.paramRef.parameterNotFoundAction: Required value",
            "spec.validationActions: Invalid value: [\"Deny\",\"Warn\"]: must not contain both Deny and Warn",
        ],
    );
}
