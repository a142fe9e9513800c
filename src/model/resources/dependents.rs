//! Predicts whether validation will reject what a controller creates from a stored object.
//!
//! An update of a workload may keep the errors that the stored object has, but its pods, ReplicaSets and Jobs are new objects,
//! and are validated in full. Admission is not predicted, except for the default service account.

use crate::kind::{RequestTime, Strategy};
use crate::kinds::template;
use crate::registry;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, ensure, remove, set};
use raftsman_apimachinery::{meta, names};
use serde_json::{Value, json};

/// Stands for a template's hash, and has the greatest length of one.
const HASH: &str = "bcdfghjklm";
/// Stands for the scheduled minute in the name of a CronJob's Job.
const MINUTE: &str = "30000000";

/// One reason why a new object would be rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// The kind of the rejected object.
    pub kind: &'static str,
    /// The path of the field in the stored object.
    pub field: String,
    pub message: String,
}

/// The path of an object's pod template, if its kind has one.
pub fn template_path(stored: &Value) -> Option<&'static str> {
    template::path(strategy_of(stored)?.info())
}

/// Why the next pod, ReplicaSet, Job or ResourceClaim of `stored` would be rejected. For a pod, why it could not be created
/// again. Empty for kinds from which nothing is created. `stored` must have `apiVersion` and `kind`.
pub fn rejections(stored: &Value) -> Vec<Rejection> {
    let Some(kind) = strategy_of(stored).map(|strategy| strategy.info().kind) else { return Vec::new() };
    let name = meta::name(stored);

    let all = match kind {
        "Pod" => of_stored_pod(stored),
        "ReplicaSet" | "ReplicationController" | "DaemonSet" | "Job" => {
            of_pod(pod(stored.at("spec.template"), &generated_name(name)), "spec.template")
        }
        "StatefulSet" => of_pod(stateful_pod(stored), "spec.template"),
        "Deployment" => of_deployment(stored),
        "CronJob" => of_cron_job(stored),
        "ResourceClaimTemplate" => {
            let claim = new_object("resource.k8s.io/v1", "ResourceClaim", name, stored.at("spec.spec"));
            validate_new(claim, "spec")
        }
        _ => Vec::new(),
    };

    without_repeats(all)
}

fn strategy_of(object: &Value) -> Option<&'static dyn Strategy> {
    let api_version = object.text("apiVersion");
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));

    registry::by_kind(group, version, object.text("kind")).map(|strategy| &**strategy)
}

/// A stored pod has been prepared already. Doing that again would repeat the requirements of its `matchLabelKeys`.
fn of_stored_pod(stored: &Value) -> Vec<Rejection> {
    let Some(strategy) = strategy_of(stored) else { return Vec::new() };

    let mut pod = stored.clone();
    for path in ["metadata.resourceVersion", "metadata.generation", "spec.ephemeralContainers", "status"] {
        remove(&mut pod, path);
    }

    let causes = defaulted(strategy, pod).map_or_else(|causes| causes, |pod| strategy.validate(&pod));
    causes.into_iter().map(|cause| Rejection { kind: "Pod", field: cause.field, message: cause.message }).collect()
}

fn of_deployment(deployment: &Value) -> Vec<Rejection> {
    let name = format!("{}-{HASH}", meta::name(deployment));

    let mut spec = json!({ "selector": deployment.at("spec.selector"), "template": deployment.at("spec.template") });
    for path in ["selector.matchLabels", "template.metadata.labels"] {
        if let Some(labels) = ensure(&mut spec, path) {
            labels.insert("pod-template-hash".to_owned(), HASH.into());
        }
    }

    let mut all = of_pod(pod(spec.at("template"), &generated_name(&name)), "spec.template");
    all.extend(validate_new(new_object("apps/v1", "ReplicaSet", &name, &spec), ""));
    all
}

fn of_cron_job(cron_job: &Value) -> Vec<Rejection> {
    let name = format!("{}-{MINUTE}", meta::name(cron_job));
    let spec = cron_job.at("spec.jobTemplate.spec");

    let mut all = of_pod(pod(spec.at("template"), &generated_name(&name)), "spec.jobTemplate.spec.template");
    all.extend(validate_new(new_object("batch/v1", "Job", &name, spec), "spec.jobTemplate"));
    all
}

fn of_pod(mut pod: Value, template_path: &str) -> Vec<Rejection> {
    if pod.text("spec.serviceAccountName").is_empty() && pod.text("spec.serviceAccount").is_empty() {
        set(&mut pod, "spec.serviceAccountName", "default");
    }

    validate_new(pod, template_path)
}

fn generated_name(owner: &str) -> String {
    names::generate(&format!("{owner}-"), || 0)
}

fn new_object(api_version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": name, "uid": "uid" }, "spec": spec })
}

fn pod(template: &Value, name: &str) -> Value {
    let mut pod = new_object("v1", "Pod", name, template.at("spec"));
    for path in ["metadata.labels", "metadata.annotations"] {
        set(&mut pod, path, template.at(path).clone());
    }
    pod
}

/// The volumes of the claims come last, unlike in the real pod, so that the others keep their indexes in the template.
fn stateful_pod(stateful_set: &Value) -> Value {
    let name = format!("{}-0", meta::name(stateful_set));
    let mut pod = pod(stateful_set.at("spec.template"), &name);

    let mut volumes = pod.list("spec.volumes").to_vec();
    for claim in stateful_set.list("spec.volumeClaimTemplates").iter().map(meta::name) {
        let volume = json!({ "name": claim, "persistentVolumeClaim": { "claimName": format!("{claim}-{name}") } });
        match volumes.iter_mut().find(|other| other.text("name") == claim) {
            Some(replaced) => *replaced = volume,
            None => volumes.push(volume),
        }
    }

    set(&mut pod, "spec.volumes", volumes);
    pod
}

fn defaulted(strategy: &dyn Strategy, object: Value) -> Result<Value, Vec<Cause>> {
    let mut object = strategy.decode(object)?.object;
    strategy.default(&mut object);
    Ok(object)
}

/// Takes an object through the steps of a create. `origin` is the path of its template in the stored object, or empty.
fn validate_new(object: Value, origin: &str) -> Vec<Rejection> {
    let Some(strategy) = strategy_of(&object) else { return Vec::new() };

    let causes = match defaulted(strategy, object) {
        Ok(mut object) => {
            strategy.prepare_create(&mut object, &RequestTime { now: "2000-01-01T00:00:00Z".to_owned() });
            strategy.validate(&object)
        }
        Err(causes) => causes,
    };

    let mut rejections = Vec::new();
    for Cause { field, message, .. } in causes {
        let field = if origin.is_empty() { field } else { format!("{origin}.{field}") };
        rejections.push(Rejection { kind: strategy.info().kind, field, message });
    }
    rejections
}

/// Most errors of a template are those of its pods too.
fn without_repeats(all: Vec<Rejection>) -> Vec<Rejection> {
    let mut distinct: Vec<Rejection> = Vec::new();
    for rejection in all {
        if !distinct.iter().any(|seen| seen.field == rejection.field && seen.message == rejection.message) {
            distinct.push(rejection);
        }
    }
    distinct
}

#[cfg(test)]
mod tests {
    use super::*;

    const KINDS: [(&str, &str); 7] = [
        ("apps/v1", "Deployment"),
        ("apps/v1", "ReplicaSet"),
        ("apps/v1", "StatefulSet"),
        ("apps/v1", "DaemonSet"),
        ("v1", "ReplicationController"),
        ("batch/v1", "Job"),
        ("batch/v1", "CronJob"),
    ];

    fn workload(api_version: &str, kind: &str, mut pod_spec: Value) -> Value {
        let labels = json!({ "app": "a" });
        let mut workload = new_object(api_version, kind, "a", &json!({ "selector": { "matchLabels": labels } }));

        if api_version == "batch/v1" {
            set(&mut pod_spec, "restartPolicy", "Never");
        }
        let path = template_path(&workload).unwrap();
        set(&mut workload, path, json!({ "metadata": { "labels": labels }, "spec": pod_spec }));

        workload
    }

    fn rejected(stored: &Value) -> Vec<String> {
        rejections(stored).iter().map(|rejection| format!("{} {}", rejection.kind, rejection.field)).collect()
    }

    #[test]
    fn a_valid_workload_has_no_rejections() {
        let spread = json!({
            "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": { "matchLabels": { "app": "a" } }, "matchLabelKeys": ["pod-template-hash"],
        });
        let spec = json!({
            "containers": [{ "name": "c", "image": "i", "resources": { "limits": { "cpu": "100u" } } }],
            "volumes": [{ "name": "v", "projected": { "sources": [{ "serviceAccountToken": { "path": "t" } }] } }],
            "topologySpreadConstraints": [spread],
        });

        for (api_version, kind) in KINDS {
            assert_eq!(rejections(&workload(api_version, kind, spec.clone())), [], "{kind}");
        }
    }

    #[test]
    fn an_error_is_reported_once_at_its_path_in_the_stored_object() {
        let spec = json!({ "containers": [{ "name": "c", "image": "i", "securityContext": { "procMount": "" } }] });
        let field = "spec.containers[0].securityContext.procMount";

        for (api_version, kind) in KINDS {
            let stored = workload(api_version, kind, spec.clone());
            assert_eq!(rejected(&stored), [format!("Pod {}.{field}", template_path(&stored).unwrap())]);
        }
        assert_eq!(rejected(&new_object("v1", "Pod", "a", &spec)), [format!("Pod {field}")]);
    }

    #[test]
    fn a_rule_that_binds_only_pods_is_found() {
        let spec = json!({ "containers": [{ "name": "c", "image": "i" }], "volumes": [{ "name": "v", "image": {} }] });

        assert_eq!(
            rejected(&workload("apps/v1", "Deployment", spec)),
            ["Pod spec.template.spec.volumes[0].image.reference"]
        );
    }

    #[test]
    fn a_stateful_pod_mounts_its_claims() {
        let mount = json!({ "name": "data", "mountPath": "/data" });
        let spec = json!({ "containers": [{ "name": "c", "image": "i", "volumeMounts": [mount] }] });
        let mut stored = workload("apps/v1", "StatefulSet", spec);
        set(&mut stored, "spec.volumeClaimTemplates", json!([{ "metadata": { "name": "data" } }]));

        assert_eq!(rejections(&stored), []);
    }

    #[test]
    fn jobs_and_claims_are_validated_too() {
        let mut cron_job = workload("batch/v1", "CronJob", json!({ "containers": [{ "name": "c", "image": "i" }] }));
        set(&mut cron_job, "spec.jobTemplate.spec.managedBy", "no-domain");
        assert_eq!(rejected(&cron_job), ["Job spec.jobTemplate.spec.managedBy"]);

        let selector = json!({ "cel": { "expression": "device.vendor == 'a'" } });
        let request = json!({ "name": "a", "exactly": { "deviceClassName": "a", "selectors": [selector] } });
        let spec = json!({ "spec": { "devices": { "requests": [request] } } });
        assert_eq!(
            rejected(&new_object("resource.k8s.io/v1", "ResourceClaimTemplate", "a", &spec)),
            ["ResourceClaim spec.spec.devices.requests[0].exactly.selectors[0].cel.expression"]
        );
    }
}
