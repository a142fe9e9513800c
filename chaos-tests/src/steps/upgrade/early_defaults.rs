//! Workloads whose templates release 0.1 stored with other defaults than Kubernetes'. None of them may ever roll out.

use super::TIMEOUT;
use super::objects::{PODS, items, submit, text};
use crate::cluster::Cluster;
use crate::steps::{BUSYBOX, IDLE_COMMAND};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const APPS: &str = "/apis/apps/v1/namespaces/default";
const CRON_JOBS: &str = "/apis/batch/v1/namespaces/default/cronjobs";
const SELECTOR: &str = "labelSelector=part-of%3Ddefaults";

/// The first stored format whose release has DaemonSets and CronJobs.
const ALL_KINDS: u64 = 2;
/// The last stored format whose release has the early defaults.
const LAST_EARLY_FORMAT: u64 = 3;

/// How a template differs from one with Kubernetes' defaults.
#[derive(Clone, Copy)]
enum Case {
    /// It has a `hostPort`.
    HostNetwork,
    /// It has the pull policy `IfNotPresent`.
    LatestDigest,
    /// It has a `maxSkew`, without which Kubernetes rejects the manifest.
    NoMaxSkew,
    /// It lacks defaults.
    Incomplete,
}

impl Case {
    fn name(self) -> &'static str {
        match self {
            Self::HostNetwork => "host-network",
            Self::LatestDigest => "digest",
            Self::NoMaxSkew => "skew",
            Self::Incomplete => "incomplete",
        }
    }

    /// `port` must differ between workloads, whose pods share one node.
    fn pod_spec(self, port: usize) -> Value {
        let container = json!({"name": "main", "image": BUSYBOX, "command": ["sh", "-c", IDLE_COMMAND]});
        let mut spec = json!({"terminationGracePeriodSeconds": 1, "containers": [container]});

        match self {
            Self::HostNetwork => {
                spec["hostNetwork"] = json!(true);
                spec["containers"][0]["ports"] = json!([{"containerPort": port}]);
            }
            Self::LatestDigest => {
                spec["containers"][0]["image"] =
                    json!(format!("raftsman.local/absent:latest@sha256:{}", "0".repeat(64)));
                // The pod exists, but never needs the image.
                spec["schedulerName"] = json!("nobody");
            }
            Self::NoMaxSkew => {
                let constraint =
                    json!({"topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"});
                spec["topologySpreadConstraints"] = json!([constraint]);
            }
            Self::Incomplete => {
                let probe = json!({"httpGet": {"port": 80, "httpHeaders": [{"name": "Accept"}]}});
                spec["containers"][0]["resources"] = json!({"requests": {"cpu": "100u"}});
                spec["containers"][0]["readinessProbe"] = probe;
                spec["volumes"] = json!([{"name": "image", "image": {"reference": BUSYBOX}}]);
            }
        }
        spec
    }
}

/// A workload of each kind for each [`Case`].
pub struct EarlyDefaults {
    c: Cluster,
    /// The resources whose controllers create pods.
    resources: &'static [&'static str],
    manifests: Vec<Value>,
    revisions: BTreeSet<String>,
}

impl EarlyDefaults {
    /// Creates those that a release of this `format` accepts, in a cluster with one node.
    pub fn create(c: &Cluster, format: u64) -> Result<Self> {
        let mut kinds = vec!["Deployment", "StatefulSet"];
        let mut resources: &[&str] = &["deployments", "statefulsets"];
        if format >= ALL_KINDS {
            kinds.extend(["DaemonSet", "CronJob"]);
            resources = &["deployments", "statefulsets", "daemonsets"];
        }

        let mut cases = vec![Case::HostNetwork, Case::LatestDigest, Case::Incomplete];
        if format <= LAST_EARLY_FORMAT {
            cases.push(Case::NoMaxSkew);
        }

        let mut manifests = Vec::new();
        for (index, kind) in kinds.into_iter().enumerate() {
            manifests.extend(cases.iter().map(|case| workload(kind, case.name(), case.pod_spec(9000 + index))));
        }

        let mut workloads = Self { c: c.clone(), resources, manifests, revisions: BTreeSet::new() };
        workloads.submit("apply")?;
        workloads.wait_for_controllers()?;
        workloads.revisions = workloads.current_revisions()?;
        Ok(workloads)
    }

    /// The names and UIDs of their pods, once each workload has all of its own.
    pub fn pods(&self) -> Result<BTreeSet<String>> {
        self.wait_for_controllers()?;
        identities(&self.c, &format!("{PODS}?{SELECTOR}"))
    }

    /// Checks that no workload gets a new revision or loses one of `pods`: by itself, when its manifest is submitted
    /// again, or when it is scaled.
    pub fn ensure_no_rollout(&self, pods: &BTreeSet<String>) -> Result<()> {
        self.ensure_unchanged(pods).context("after the upgrade")?;

        self.submit("apply")?;
        self.ensure_unchanged(pods).context("after kubectl apply")?;

        // Unlike `apply`, this makes the server default the whole template again.
        self.submit("replace")?;
        self.ensure_unchanged(pods).context("after kubectl replace")?;

        self.c.k("scale deployments,statefulsets -l part-of=defaults --replicas=2")?;
        self.ensure_unchanged(pods).context("after kubectl scale")
    }

    fn ensure_unchanged(&self, pods: &BTreeSet<String>) -> Result<()> {
        let current = self.pods()?;
        let revisions = self.current_revisions()?;

        let changed: Vec<&String> = revisions.symmetric_difference(&self.revisions).collect();
        ensure!(changed.is_empty(), "ReplicaSets or ControllerRevisions came or went: {changed:?}");

        let replaced: Vec<&String> = pods.difference(&current).collect();
        ensure!(replaced.is_empty(), "pods were replaced: {replaced:?}");

        if self.resources.contains(&"daemonsets") {
            let expected = self.manifests.iter().filter(|manifest| manifest["kind"] == "CronJob").count();
            ensure!(items(&self.c, CRON_JOBS)?.len() == expected, "a CronJob is lost");
        }
        Ok(())
    }

    fn submit(&self, verb: &str) -> Result<()> {
        submit(&self.c, verb, &json!({"apiVersion": "v1", "kind": "List", "items": self.manifests}).to_string())
    }

    /// Waits until each controller has seen the latest spec, and has as many pods of that spec as it asks for.
    fn wait_for_controllers(&self) -> Result<()> {
        self.c.wait("the workloads have their pods", TIMEOUT, || {
            for resource in self.resources {
                for workload in items(&self.c, &format!("{APPS}/{resource}?{SELECTOR}"))? {
                    ensure!(
                        is_settled(&workload),
                        "{resource} {}: {}",
                        workload["metadata"]["name"],
                        workload["status"]
                    );
                }
            }
            Ok(true)
        })?;
        Ok(())
    }

    fn current_revisions(&self) -> Result<BTreeSet<String>> {
        let mut revisions = identities(&self.c, &format!("{APPS}/replicasets?{SELECTOR}"))?;
        revisions.extend(identities(&self.c, &format!("{APPS}/controllerrevisions"))?);
        Ok(revisions)
    }
}

fn is_settled(workload: &Value) -> bool {
    let status = &workload["status"];
    let has_pods = match workload["spec"].get("replicas") {
        Some(replicas) => status["updatedReplicas"] == *replicas,
        None => status["updatedNumberScheduled"] == 1,
    };

    has_pods && status["observedGeneration"] == workload["metadata"]["generation"]
}

fn identities(c: &Cluster, path: &str) -> Result<BTreeSet<String>> {
    let identity =
        |object: &Value| Ok(format!("{} {}", text(object, "/metadata/name")?, text(object, "/metadata/uid")?));
    items(c, path)?.iter().map(identity).collect()
}

fn workload(kind: &str, case: &str, pod_spec: Value) -> Value {
    let name = format!("{}-{case}", kind.to_lowercase());
    let labels = json!({"app": name, "part-of": "defaults"});
    let mut spec = json!({"template": {"metadata": {"labels": labels}, "spec": pod_spec}});

    let api_version = if kind == "CronJob" {
        spec["template"]["spec"]["restartPolicy"] = json!("Never");
        spec = json!({"schedule": "0 0 * * *", "suspend": true, "jobTemplate": {"spec": spec}});
        "batch/v1"
    } else {
        spec["selector"] = json!({"matchLabels": {"app": name}});
        "apps/v1"
    };

    if kind == "StatefulSet" {
        spec["serviceName"] = json!(name);
        spec["podManagementPolicy"] = json!("Parallel");
    }
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "labels": labels}, "spec": spec})
}
