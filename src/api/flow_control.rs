//! API Priority and Fairness bootstrap configuration (`flowcontrol.apiserver.k8s.io/v1`): Kubernetes' mandatory and
//! suggested FlowSchemas and priority levels.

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

/// Name, nominal concurrency shares, lendable percent, queues, hand size.
const SUGGESTED_LEVELS: &[(&str, i32, i32, i32, i32)] = &[
    ("system", 30, 33, 64, 6),
    ("node-high", 40, 25, 64, 6),
    ("leader-election", 10, 0, 16, 4),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
    ("global-default", 20, 50, 128, 6),
];

/// The requests that a schema matches.
#[derive(Clone, Copy)]
enum RuleScope {
    Everything,
    Probes,
    Leases,
    Nodes,
}

/// Name, priority level, matching precedence, distinguisher method, subjects, scope.
type SuggestedSchema = (&'static str, &'static str, i32, &'static str, &'static [&'static str], RuleScope);

const ALL_USERS: &[&str] = &["Group:system:unauthenticated", "Group:system:authenticated"];
const KUBE_SYSTEM_SERVICE_ACCOUNTS: &str = "ServiceAccount:kube-system:*";

const SUGGESTED_SCHEMAS: &[SuggestedSchema] = &[
    ("probes", EXEMPT, 2, "", ALL_USERS, RuleScope::Probes),
    (
        "system-leader-election",
        "leader-election",
        100,
        "ByUser",
        &["User:system:kube-controller-manager", "User:system:kube-scheduler", KUBE_SYSTEM_SERVICE_ACCOUNTS],
        RuleScope::Leases,
    ),
    ("system-node-high", "node-high", 400, "ByUser", &["Group:system:nodes"], RuleScope::Nodes),
    ("system-nodes", "system", 500, "ByUser", &["Group:system:nodes"], RuleScope::Everything),
    (
        "kube-controller-manager",
        "workload-high",
        800,
        "ByNamespace",
        &["User:system:kube-controller-manager"],
        RuleScope::Everything,
    ),
    ("kube-scheduler", "workload-high", 800, "ByNamespace", &["User:system:kube-scheduler"], RuleScope::Everything),
    (
        "kube-system-service-accounts",
        "workload-high",
        900,
        "ByNamespace",
        &[KUBE_SYSTEM_SERVICE_ACCOUNTS],
        RuleScope::Everything,
    ),
    ("service-accounts", "workload-low", 9000, "ByUser", &["Group:system:serviceaccounts"], RuleScope::Everything),
    ("global-default", "global-default", 9900, "ByUser", ALL_USERS, RuleScope::Everything),
];

/// All bootstrap objects, in dependency order.
pub fn bootstrap_objects() -> Vec<BootstrapObject> {
    let mandatory_level_entry = |name| (name, true, mandatory_level(name).unwrap_or_default());
    let levels = SUGGESTED_LEVELS.iter().map(|(name, shares, lendable, queues, hand_size)| {
        let queuing = json!({ "queues": queues, "handSize": hand_size, "queueLengthLimit": 50 });
        let limited = json!({
            "nominalConcurrencyShares": shares, "lendablePercent": lendable,
            "limitResponse": { "type": "Queue", "queuing": queuing },
        });
        (*name, false, json!({ "type": "Limited", "limited": limited }))
    });

    let mandatory_schema_entry = |name| (name, true, mandatory_schema(name).unwrap_or_default());
    let schemas = SUGGESTED_SCHEMAS.iter().map(|schema| (schema.0, false, suggested_schema(*schema)));

    let levels = [mandatory_level_entry(EXEMPT), mandatory_level_entry(CATCH_ALL)].into_iter().chain(levels);
    let schemas = [mandatory_schema_entry(EXEMPT), mandatory_schema_entry(CATCH_ALL)].into_iter().chain(schemas);
    let levels = levels.map(|entry| bootstrap_object(PRIORITY_LEVELS, "PriorityLevelConfiguration", entry));
    levels.chain(schemas.map(|entry| bootstrap_object(FLOW_SCHEMAS, "FlowSchema", entry))).collect()
}

fn bootstrap_object(
    resource: &'static str,
    kind: &str,
    (name, mandatory, mut spec): (&'static str, bool, Value),
) -> BootstrapObject {
    if spec["type"] == "Exempt" {
        // Initial values of the fields that an administrator may change.
        spec["exempt"] = json!({ "nominalConcurrencyShares": 0, "lendablePercent": 0 });
    }

    let object = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": kind,
        "metadata": { "name": name, "annotations": { AUTO_UPDATE_ANNOTATION: "true" } },
        "spec": spec,
    });

    BootstrapObject { resource, name, mandatory, object }
}

fn suggested_schema((_, level, precedence, method, subjects, scope): SuggestedSchema) -> Value {
    let subjects: Vec<Value> = subjects.iter().filter_map(|text| subject(text)).collect();
    let mut spec = json!({
        "priorityLevelConfiguration": { "name": level }, "matchingPrecedence": precedence,
        "rules": [rule(&subjects, scope)],
    });
    if !method.is_empty() {
        spec["distinguisherMethod"] = json!({ "type": method });
    }
    spec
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
