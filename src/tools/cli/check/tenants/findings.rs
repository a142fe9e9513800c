//! Finds the gaps in a namespace's confinement. Pure.

use raftsman_api::tenant::{self, LABEL};
use raftsman_api::volumes::LOCAL_PATH;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::value::At;
use raftsman_resources::pod_security::{Level, LevelVersion, violations};
use raftsman_resources::quota::{claims_of_class, default_priority, foreign_affinity_terms, names_priority_class};
use serde_json::Value;

const HOSTS_ANNOTATION: &str = "raftsman.io/hosts";
const BASELINE: LevelVersion = LevelVersion { level: Level::Baseline, minor: None };
/// What needs a quota, and the nodes' resource that the quota must stay below.
const QUOTA_RESOURCES: [(&str, Option<&str>); 8] = [
    ("pods", Some("pods")),
    ("requests.cpu", Some("cpu")),
    ("limits.memory", Some("memory")),
    ("limits.ephemeral-storage", Some("ephemeral-storage")),
    ("requests.storage", None),
    ("services", None),
    ("services.nodeports", None),
    ("services.loadbalancers", None),
];

/// The objects that decide what a namespace can do.
#[derive(Default)]
pub(super) struct Inventory {
    pub namespace: Value,
    pub pods: Vec<Value>,
    pub services: Vec<Value>,
    pub endpoint_slices: Vec<Value>,
    pub quotas: Vec<Value>,
    pub limit_ranges: Vec<Value>,

    // Of the whole cluster.
    pub namespaces: Vec<Value>,
    pub nodes: Vec<Value>,
    pub ingresses: Vec<Value>,
    pub policies: Vec<Value>,
    pub priority_classes: Vec<Value>,
    pub storage_classes: Vec<Value>,
    pub bindings: Vec<Value>,
}

pub(super) struct Section {
    pub topic: &'static str,
    pub gaps: Vec<String>,
}

impl Inventory {
    pub(super) fn sections(&self) -> [Section; 6] {
        [
            Section { topic: "tenant restrictions", gaps: self.enforcement_gaps() },
            Section { topic: "pods", gaps: self.pod_gaps() },
            Section { topic: "Services and endpoints", gaps: self.service_gaps() },
            Section { topic: "wildcard hosts of Ingresses", gaps: self.wildcard_gaps() },
            Section { topic: "quota and limits", gaps: self.quota_gaps() },
            Section { topic: "permissions outside the namespace", gaps: self.permission_gaps() },
        ]
    }

    /// What remains in reach of a tenant by design.
    pub(super) fn shared(&self) -> Vec<String> {
        let others = self.namespaces.iter().filter(|other| !is_tenant(other) && meta::name(other) != self.name());
        let policies = self.policies.iter().filter(|policy| self.is_admitted_by(policy));
        let classes = self.priority_classes.iter().filter(|class| self.can_preempt_with(class));

        let lines = [
            Some(
                "the kernel, disks, image store and bandwidth of any node; a taint does not keep its pods away"
                    .to_owned(),
            ),
            Some("the API, the DNS names of all Services, and networks outside the cluster".to_owned()),
            Some(format!("unused host names, even under a route's wildcard, unless {HOSTS_ANNOTATION} assigns them")),
            listing("pods of namespaces that are not tenants, unless their NetworkPolicies deny it", others),
            listing("pods whose NetworkPolicies may admit it", policies),
            listing("priority classes, with which it can preempt other pods", classes),
        ];
        lines.into_iter().flatten().collect()
    }

    fn name(&self) -> &str {
        meta::name(&self.namespace)
    }

    fn can_preempt_with(&self, class: &Value) -> bool {
        let name = meta::name(class);
        let is_granted = self.quotas.iter().any(|quota| names_priority_class(quota, name));
        let is_usable = !is_tenant(&self.namespace) || is_granted && !name.starts_with("system-");

        is_usable && class.int("value") > Some(default_priority(&self.priority_classes))
    }

    fn enforcement_gaps(&self) -> Vec<String> {
        if is_tenant(&self.namespace) {
            return Vec::new();
        }

        vec![format!(
            "not a tenant, so it can reach the hosts and use up the store and the API: run `kubectl label --overwrite \
             namespace {} {LABEL}=true`",
            self.name()
        )]
    }

    fn pod_gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();

        let level = meta::label(&self.namespace, "pod-security.kubernetes.io/enforce");
        let version = meta::label(&self.namespace, "pod-security.kubernetes.io/enforce-version");
        if level.map_or(!is_tenant(&self.namespace), |level| level == "privileged") {
            gaps.push("a pod can take over its node: set pod-security.kubernetes.io/enforce to baseline".to_owned());
        }
        if let Some(version) = version.filter(|version| *version != "latest") {
            gaps.push(format!(
                "Pod Security omits checks after {version}: remove pod-security.kubernetes.io/enforce-version"
            ));
        }

        for pod in self.pods.iter().filter(|pod| !matches!(pod.text("status.phase"), "Succeeded" | "Failed")) {
            gaps.extend(pod_problem(pod).map(|problem| format!("replace pod {}: {problem}", meta::name(pod))));
        }
        gaps
    }

    fn service_gaps(&self) -> Vec<String> {
        let own_ips: Vec<&Value> =
            self.pods.iter().flat_map(|pod| pod.list("status.podIPs")).map(|own| own.at("ip")).collect();
        let points_elsewhere = |slice: &&Value| {
            let mut addresses = slice.list("endpoints").iter().flat_map(|endpoint| endpoint.list("addresses"));
            addresses.any(|address| !own_ips.contains(&address))
        };
        let has_external_ips = |service: &&Value| !service.list("spec.externalIPs").is_empty();

        let gaps = [
            listing("remove the externalIPs of these Services", self.services.iter().filter(has_external_ips)),
            listing(
                "EndpointSlices that name other addresses than its pods'",
                self.endpoint_slices.iter().filter(points_elsewhere),
            ),
        ];
        gaps.into_iter().flatten().collect()
    }

    /// Leaves out the wildcards of tenants, who could otherwise make each other's check fail.
    fn wildcard_gaps(&self) -> Vec<String> {
        let trusted = self.namespaces.iter().filter(|other| !is_tenant(other)).map(meta::name);
        let trusted: Vec<&str> = trusted.filter(|name| *name != self.name()).collect();

        let mut gaps = Vec::new();
        for ingress in self.ingresses.iter().filter(|ingress| trusted.contains(&meta::namespace(ingress))) {
            let hosts = ingress.list("spec.rules").iter().map(|rule| rule.text("host"));

            for host in hosts.filter(|host| host.starts_with("*.") && !self.is_assigned(host)) {
                gaps.push(format!(
                    "it can take hosts from Ingress {}: add {host} to the annotation {HOSTS_ANNOTATION} of namespace {}",
                    qualified_name(ingress),
                    meta::namespace(ingress)
                ));
            }
        }
        gaps
    }

    fn is_assigned(&self, wildcard: &str) -> bool {
        let lists = self.namespaces.iter().filter_map(|namespace| meta::annotation(namespace, HOSTS_ANNOTATION));
        let mut patterns = lists.flat_map(|list| list.split(','));

        patterns.any(|pattern| pattern.trim().strip_prefix('*').is_some_and(|suffix| wildcard.ends_with(suffix)))
    }

    fn quota_gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        let is_unscoped = |quota: &&Value| quota.list("spec.scopes").is_empty() && !quota.has("spec.scopeSelector");

        for (resource, node_resource) in QUOTA_RESOURCES {
            let limits =
                self.quotas.iter().filter(is_unscoped).filter_map(|quota| amount(quota.at("spec.hard"), resource));
            match (limits.min(), node_resource.and_then(|name| self.allocatable(name))) {
                (None, _) => gaps.push(format!("{resource} is unlimited: add it to a ResourceQuota")),
                (Some(limit), Some(total)) if limit >= total => {
                    gaps.push(format!(
                        "its quota of {limit} {resource} can fill the nodes, which have {total}: lower it"
                    ));
                }
                _ => {}
            }
        }

        for class in self.storage_classes.iter().filter(|class| class.text("provisioner") == LOCAL_PATH) {
            let name = meta::name(class);
            let resource = claims_of_class(name);

            if !self.quotas.iter().filter(is_unscoped).any(|quota| excludes(quota, &resource)) {
                gaps.push(format!(
                    "a volume of class {name} can fill its node's disk: move its data to another class, and set \
                     {resource} to 0 in a ResourceQuota"
                ));
            }
        }

        if !self.limit_ranges.iter().flat_map(|range| range.list("spec.limits")).any(|limit| limit.has("min.memory")) {
            gaps.push("a memory limit of 0 escapes the quota: set min.memory in a LimitRange".to_owned());
        }
        gaps
    }

    fn allocatable(&self, resource: &str) -> Option<Quantity> {
        let amounts = self.nodes.iter().filter_map(|node| amount(node.at("status.allocatable"), resource));
        amounts.reduce(|total, amount| total + amount)
    }

    /// Bindings elsewhere that apply to the namespace's service accounts, or to a user or group that has a role in it.
    fn permission_gaps(&self) -> Vec<String> {
        let (own, foreign): (Vec<&Value>, Vec<&Value>) =
            self.bindings.iter().partition(|binding| meta::namespace(binding) == self.name());
        let members: Vec<&Value> = own.iter().flat_map(|binding| binding.list("subjects")).collect();

        let is_member = |subject: &&Value| match (subject.text("kind"), subject.text("name")) {
            ("ServiceAccount", _) => subject.text("namespace") == self.name(),
            ("Group", "system:authenticated" | "system:unauthenticated" | "system:serviceaccounts") => true,
            (_, name) if name.starts_with("system:serviceaccount") => name.split(':').nth(2) == Some(self.name()),
            _ => members.contains(subject),
        };

        let is_built_in = |binding: &Value| meta::label(binding, "kubernetes.io/bootstrapping").is_some();
        let gaps = foreign.into_iter().filter(|binding| !is_built_in(binding)).filter_map(|binding| {
            let subject = binding.list("subjects").iter().find(is_member)?.text("name");
            Some(format!(
                "binding {} gives {subject} the role {}",
                qualified_name(binding),
                binding.text("roleRef.name")
            ))
        });
        gaps.collect()
    }

    fn is_admitted_by(&self, policy: &Value) -> bool {
        let selects_namespace = |peer: &Value| {
            let Ok(selector) = serde_json::from_value(peer.at("namespaceSelector").clone()) else { return false };
            Selector::from_label_selector(&selector)
                .is_ok_and(|selector| selector.matches(|key| meta::label(&self.namespace, key)))
        };
        let admits = |rule: &Value| {
            let peers = rule.list("from");
            peers.is_empty() || peers.iter().any(|peer| peer.has("ipBlock") || selects_namespace(peer))
        };

        meta::namespace(policy) != self.name() && policy.list("spec.ingress").iter().any(admits)
    }
}

/// Why a tenant could not create this pod today.
fn pod_problem(pod: &Value) -> Option<String> {
    let violated = violations(BASELINE, pod);

    if !violated.is_empty() {
        Some(violated.details())
    } else if pod.list("spec.volumes").iter().any(|volume| volume.has("gitRepo")) {
        Some("it has a gitRepo volume".to_owned())
    } else if foreign_affinity_terms(pod.at("spec"), meta::namespace(pod)).next().is_some() {
        Some("its affinity selects pods of other namespaces".to_owned())
    } else if pod.text("spec.priorityClassName").starts_with("system-") {
        Some("it has a priority class of the system".to_owned())
    } else if pod.list("spec.containers").iter().any(|container| !container.has("resources.limits.memory")) {
        Some("a container has no memory limit".to_owned())
    } else {
        None
    }
}

fn is_tenant(namespace: &Value) -> bool {
    tenant::is_tenant(meta::label(namespace, LABEL))
}

fn amount(resources: &Value, name: &str) -> Option<Quantity> {
    resources.get(name)?.as_str()?.parse().ok()
}

/// Whether the quota allows none of a resource, and none is left from before.
fn excludes(quota: &Value, resource: &str) -> bool {
    let count = |path: &str| amount(quota.at(path), resource).map(|quantity| quantity.value());
    count("spec.hard") == Some(0) && count("status.used").unwrap_or(0) == 0
}

fn qualified_name(object: &Value) -> String {
    match meta::namespace(object) {
        "" => meta::name(object).to_owned(),
        namespace => format!("{namespace}/{}", meta::name(object)),
    }
}

/// `None` if there are no objects.
fn listing<'a>(heading: &str, objects: impl Iterator<Item = &'a Value>) -> Option<String> {
    let names: Vec<String> = objects.map(qualified_name).collect();
    (!names.is_empty()).then(|| format!("{heading}: {}", names.join(", ")))
}
