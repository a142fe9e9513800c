//! API Priority and Fairness bootstrap configuration (`flowcontrol.apiserver.k8s.io/v1`): Kubernetes' mandatory and
//! suggested FlowSchemas and priority levels.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/apis/flowcontrol/bootstrap/default.go`.

use serde_json::{Value, json};

pub const GROUP: &str = "flowcontrol.apiserver.k8s.io";
/// The FlowSchema resource, as named in storage keys.
pub const FLOW_SCHEMAS: &str = "flowcontrol.apiserver.k8s.io/flowschemas";
/// The PriorityLevelConfiguration resource, as named in storage keys.
pub const PRIORITY_LEVELS: &str = "flowcontrol.apiserver.k8s.io/prioritylevelconfigurations";
/// Controls whether the cluster resets an object's spec to the suggested one.
pub const AUTO_UPDATE_ANNOTATION: &str = "apf.kubernetes.io/autoupdate-spec";
/// The priority level and schema that are never throttled.
pub const EXEMPT: &str = "exempt";
/// The priority level and schema for requests that match no other schema.
pub const CATCH_ALL: &str = "catch-all";
const MANDATORY_NAMES: [&str; 2] = [EXEMPT, CATCH_ALL];

/// An object that every cluster has.
#[derive(Debug, Clone, PartialEq)]
pub struct BootstrapObject {
    /// [`PRIORITY_LEVELS`] or [`FLOW_SCHEMAS`].
    pub resource: &'static str,
    pub name: &'static str,
    /// Whether Kubernetes fixes the spec. Administrators may change the others.
    pub mandatory: bool,
    pub object: Value,
}

/// A priority level that queues the requests beyond its share.
struct SuggestedLevel {
    name: &'static str,
    /// Nominal concurrency shares.
    shares: i32,
    lendable_percent: i32,
    queues: i32,
    hand_size: i32,
}

const SUGGESTED_LEVELS: &[SuggestedLevel] = &[
    SuggestedLevel { name: "system", shares: 30, lendable_percent: 33, queues: 64, hand_size: 6 },
    SuggestedLevel { name: "node-high", shares: 40, lendable_percent: 25, queues: 64, hand_size: 6 },
    SuggestedLevel { name: "leader-election", shares: 10, lendable_percent: 0, queues: 16, hand_size: 4 },
    SuggestedLevel { name: "workload-high", shares: 40, lendable_percent: 50, queues: 128, hand_size: 6 },
    SuggestedLevel { name: "workload-low", shares: 100, lendable_percent: 90, queues: 128, hand_size: 6 },
    SuggestedLevel { name: "global-default", shares: 20, lendable_percent: 50, queues: 128, hand_size: 6 },
];

/// The requests that a schema matches.
#[derive(Clone, Copy)]
enum RuleScope {
    Everything,
    Probes,
    Leases,
    Nodes,
}

struct SuggestedSchema {
    name: &'static str,
    level: &'static str,
    precedence: i32,
    /// The distinguisher method.
    method: Option<&'static str>,
    /// In the syntax of [`subject`].
    subjects: &'static [&'static str],
    scope: RuleScope,
}

const ALL_USERS: &[&str] = &["Group:system:unauthenticated", "Group:system:authenticated"];
const KUBE_SYSTEM_SERVICE_ACCOUNTS: &str = "ServiceAccount:kube-system:*";

const SUGGESTED_SCHEMAS: &[SuggestedSchema] = &[
    SuggestedSchema {
        name: "probes",
        level: EXEMPT,
        precedence: 2,
        method: None,
        subjects: ALL_USERS,
        scope: RuleScope::Probes,
    },
    SuggestedSchema {
        name: "system-leader-election",
        level: "leader-election",
        precedence: 100,
        method: Some("ByUser"),
        subjects: &["User:system:kube-controller-manager", "User:system:kube-scheduler", KUBE_SYSTEM_SERVICE_ACCOUNTS],
        scope: RuleScope::Leases,
    },
    SuggestedSchema {
        name: "system-node-high",
        level: "node-high",
        precedence: 400,
        method: Some("ByUser"),
        subjects: &["Group:system:nodes"],
        scope: RuleScope::Nodes,
    },
    SuggestedSchema {
        name: "system-nodes",
        level: "system",
        precedence: 500,
        method: Some("ByUser"),
        subjects: &["Group:system:nodes"],
        scope: RuleScope::Everything,
    },
    SuggestedSchema {
        name: "kube-controller-manager",
        level: "workload-high",
        precedence: 800,
        method: Some("ByNamespace"),
        subjects: &["User:system:kube-controller-manager"],
        scope: RuleScope::Everything,
    },
    SuggestedSchema {
        name: "kube-scheduler",
        level: "workload-high",
        precedence: 800,
        method: Some("ByNamespace"),
        subjects: &["User:system:kube-scheduler"],
        scope: RuleScope::Everything,
    },
    SuggestedSchema {
        name: "kube-system-service-accounts",
        level: "workload-high",
        precedence: 900,
        method: Some("ByNamespace"),
        subjects: &[KUBE_SYSTEM_SERVICE_ACCOUNTS],
        scope: RuleScope::Everything,
    },
    SuggestedSchema {
        name: "service-accounts",
        level: "workload-low",
        precedence: 9000,
        method: Some("ByUser"),
        subjects: &["Group:system:serviceaccounts"],
        scope: RuleScope::Everything,
    },
    SuggestedSchema {
        name: "global-default",
        level: "global-default",
        precedence: 9900,
        method: Some("ByUser"),
        subjects: ALL_USERS,
        scope: RuleScope::Everything,
    },
];

/// All bootstrap objects, in dependency order.
pub fn bootstrap_objects() -> Vec<BootstrapObject> {
    let level = |name, spec| bootstrap_object(PRIORITY_LEVELS, "PriorityLevelConfiguration", name, spec);
    let schema = |name, spec| bootstrap_object(FLOW_SCHEMAS, "FlowSchema", name, spec);

    let mut objects = Vec::new();
    objects.extend(MANDATORY_NAMES.map(|name| level(name, mandatory_level(name).unwrap_or_default())));
    objects.extend(SUGGESTED_LEVELS.iter().map(|suggested| level(suggested.name, suggested.spec())));
    objects.extend(MANDATORY_NAMES.map(|name| schema(name, mandatory_schema(name).unwrap_or_default())));
    objects.extend(SUGGESTED_SCHEMAS.iter().map(|suggested| schema(suggested.name, suggested.spec())));

    objects
}

fn bootstrap_object(resource: &'static str, kind: &str, name: &'static str, mut spec: Value) -> BootstrapObject {
    if spec["type"] == "Exempt" {
        // Initial values of the fields that an administrator may change.
        spec["exempt"] = json!({ "nominalConcurrencyShares": 0, "lendablePercent": 0 });
    }

    let object = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": kind,
        "metadata": { "name": name, "annotations": { AUTO_UPDATE_ANNOTATION: "true" } },
        "spec": spec,
    });

    BootstrapObject { resource, name, mandatory: MANDATORY_NAMES.contains(&name), object }
}

impl SuggestedLevel {
    fn spec(&self) -> Value {
        let queuing = json!({ "queues": self.queues, "handSize": self.hand_size, "queueLengthLimit": 50 });
        let limited = json!({
            "nominalConcurrencyShares": self.shares, "lendablePercent": self.lendable_percent,
            "limitResponse": { "type": "Queue", "queuing": queuing },
        });

        json!({ "type": "Limited", "limited": limited })
    }
}

impl SuggestedSchema {
    fn spec(&self) -> Value {
        let subjects: Vec<Value> = self.subjects.iter().filter_map(|text| subject(text)).collect();
        let mut spec = json!({
            "priorityLevelConfiguration": { "name": self.level }, "matchingPrecedence": self.precedence,
            "rules": [rule(&subjects, self.scope)],
        });

        if let Some(method) = self.method {
            spec["distinguisherMethod"] = json!({ "type": method });
        }

        spec
    }
}

/// `Group:system:nodes`, `ServiceAccount:NAMESPACE:NAME`.
fn subject(text: &str) -> Option<Value> {
    let (kind, name) = text.split_once(':')?;
    Some(match kind {
        "Group" => json!({ "kind": kind, "group": { "name": name } }),
        "User" => json!({ "kind": kind, "user": { "name": name } }),
        _ => {
            let (namespace, name) = name.split_once(':')?;
            json!({ "kind": kind, "serviceAccount": { "namespace": namespace, "name": name } })
        }
    })
}

fn rule(subjects: &[Value], scope: RuleScope) -> Value {
    let resource_rule = |verbs: &[&str], group: &str, resources: &[&str]| json!({ "verbs": verbs, "apiGroups": [group], "resources": resources, "namespaces": ["*"] });
    let in_any_scope = |mut rule: Value| {
        rule["clusterScope"] = true.into();
        rule
    };

    match scope {
        RuleScope::Everything => json!({
            "subjects": subjects,
            "resourceRules": [in_any_scope(resource_rule(&["*"], "*", &["*"]))],
            "nonResourceRules": [{ "verbs": ["*"], "nonResourceURLs": ["*"] }],
        }),
        RuleScope::Probes => json!({
            "subjects": subjects,
            "nonResourceRules": [{ "verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"] }],
        }),
        RuleScope::Leases => json!({
            "subjects": subjects,
            "resourceRules": [resource_rule(&["get", "create", "update"], "coordination.k8s.io", &["leases"])],
        }),
        RuleScope::Nodes => json!({
            "subjects": subjects,
            "resourceRules": [
                in_any_scope(resource_rule(&["*"], "", &["nodes", "nodes/status"])),
                resource_rule(&["*"], "coordination.k8s.io", &["leases"]),
            ],
        }),
    }
}

/// The spec of the mandatory flow schema with this name.
pub fn mandatory_schema(name: &str) -> Option<Value> {
    let rule_for = |groups: &[&str]| {
        let subjects: Vec<Value> = groups.iter().filter_map(|group| subject(group)).collect();
        rule(&subjects, RuleScope::Everything)
    };

    match name {
        EXEMPT => Some(json!({
            "priorityLevelConfiguration": { "name": EXEMPT }, "matchingPrecedence": 1,
            "rules": [rule_for(&["Group:system:masters"])],
        })),
        CATCH_ALL => Some(json!({
            "priorityLevelConfiguration": { "name": CATCH_ALL }, "matchingPrecedence": 10000,
            "distinguisherMethod": { "type": "ByUser" },
            "rules": [rule_for(ALL_USERS)],
        })),
        _ => None,
    }
}

/// The spec of the mandatory priority level with this name, without the fields that an administrator may change.
pub fn mandatory_level(name: &str) -> Option<Value> {
    match name {
        EXEMPT => Some(json!({ "type": "Exempt" })),
        CATCH_ALL => Some(json!({
            "type": "Limited",
            "limited": { "nominalConcurrencyShares": 5, "lendablePercent": 0, "limitResponse": { "type": "Reject" } },
        })),
        _ => None,
    }
}
