//! The metadata that is stored with a container's log.

use k8s_openapi::api::core::v1::Pod;
use raftsman_logs::collect::ContainerInstance;
use raftsman_logs::model::{ContainerSource, NamespaceRef, WorkloadRef};
use raftsman_node_objects::cache::ObjectCache;

const DEFAULT_CONTAINER_ANNOTATION: &str = "kubectl.kubernetes.io/default-container";
/// Keeps a description below the size that masters accept.
const MAX_LABELS: usize = 64;
/// How long after its scheduled time a CronJob's Job may start a pod, and how much earlier it may seem to.
const CRON_MINUTES: std::ops::Range<i64> = -60..30 * 24 * 60;

pub(super) fn describe(cache: &ObjectCache, instance: &ContainerInstance) -> Option<ContainerSource> {
    let (_, pod) = cache.pods().find(|(_, pod)| pod.metadata.uid.as_ref() == Some(&instance.pod_uid))?;
    describe_pod(cache, pod, instance)
}

pub(super) fn describe_pod(cache: &ObjectCache, pod: &Pod, instance: &ContainerInstance) -> Option<ContainerSource> {
    let namespace = pod.metadata.namespace.as_ref()?;
    let name = pod.metadata.name.as_ref()?;
    let spec = pod.spec.as_ref()?;

    let regular = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(|container| (&container.name, &container.image));
    let mut images = regular.map(|container| (&container.name, &container.image)).chain(ephemeral);

    let annotated = pod.metadata.annotations.as_ref().and_then(|all| all.get(DEFAULT_CONTAINER_ANNOTATION));
    let annotated = annotated.filter(|annotated| images.clone().any(|(name, _)| name == *annotated));
    let default = annotated.or(spec.containers.first().map(|container| &container.name));

    let image = images.find(|(name, _)| **name == instance.container).and_then(|(_, image)| image.clone());
    let labels = pod.metadata.labels.iter().flatten().take(MAX_LABELS);
    let uid = cache.namespace_uids.borrow().get(namespace).cloned();

    Some(ContainerSource {
        namespace: NamespaceRef { name: namespace.clone(), uid },
        pod: name.clone(),
        pod_uid: instance.pod_uid.clone(),
        container: instance.container.clone(),
        is_default: default == Some(&instance.container),
        restart_count: instance.restart_count,
        image: image.unwrap_or_default(),
        labels: labels.map(|(key, value)| (key.clone(), value.clone())).collect(),
        workload: workload(pod),
    })
}

/// A node does not see ReplicaSets, but that of a Deployment is named after it and the pods' template hash.
fn workload(pod: &Pod) -> Option<WorkloadRef> {
    let owner = pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))?;
    let hash = pod.metadata.labels.as_ref().and_then(|labels| labels.get("pod-template-hash"));
    let deployment = hash.and_then(|hash| owner.name.strip_suffix(hash.as_str())?.strip_suffix('-'));
    let (kind, name) = match (owner.kind.as_str(), deployment, cron_job(pod, &owner.name)) {
        ("ReplicaSet", Some(name), _) => ("Deployment", name),
        ("Job", _, Some(name)) => ("CronJob", name),
        (kind, ..) => (kind, owner.name.as_str()),
    };
    Some(WorkloadRef { kind: kind.to_owned(), name: name.to_owned() })
}

/// The Job of a CronJob is named after it and the scheduled time, in minutes since the Unix epoch.
/// A Job that was created by hand from a CronJob has no such name, so a search finds it only under its own.
fn cron_job<'a>(pod: &Pod, job: &'a str) -> Option<&'a str> {
    let (name, scheduled) = job.rsplit_once('-')?;
    let created = pod.metadata.creation_timestamp.as_ref()?.0.as_second() / 60;
    CRON_MINUTES.contains(&(created - i64::from(scheduled.parse::<u32>().ok()?))).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn describes_a_container_of_a_deployment() {
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-abc", "uid": "r", "controller": true});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"namespace": "shop", "name": "web-abc-x", "uid": "u", "labels": {"pod-template-hash": "abc"}, "ownerReferences": [owner]},
            "spec": {"containers": [{"name": "app", "image": "app:1"}, {"name": "proxy", "image": "proxy:1"}]},
        });

        let mut cache = ObjectCache::default();
        cache.put("pods", &("shop".to_owned(), "web-abc-x".to_owned()), pod.to_string().as_bytes()).unwrap();
        cache.put("namespaces", &(String::new(), "shop".to_owned()), br#"{"metadata": {"uid": "n"}}"#).unwrap();

        let describe = |pod_uid: &str, container: &str| {
            describe(
                &cache,
                &ContainerInstance { pod_uid: pod_uid.into(), container: container.into(), restart_count: 0 },
            )
        };

        let proxy = describe("u", "proxy").unwrap();
        assert_eq!(
            (proxy.namespace.uid.as_deref(), proxy.image.as_str(), proxy.is_default),
            (Some("n"), "proxy:1", false)
        );
        assert_eq!(proxy.workload, Some(WorkloadRef { kind: "Deployment".to_owned(), name: "web".to_owned() }));
        assert!(describe("u", "app").unwrap().is_default);
        assert_eq!(describe("other", "app"), None);
    }

    #[test]
    fn only_a_job_named_after_its_time_belongs_to_a_cron_job() {
        let workload_of = |job: &str| {
            let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": job, "uid": "j", "controller": true});
            let metadata = json!({"creationTimestamp": "2026-01-01T00:00:05Z", "ownerReferences": [owner]});
            let reference = workload(&serde_json::from_value(json!({ "metadata": metadata })).unwrap()).unwrap();
            format!("{}/{}", reference.kind, reference.name)
        };
        assert_eq!(workload_of("backup-29453760"), "CronJob/backup");
        assert_eq!(workload_of("backup-20260101"), "Job/backup-20260101");
    }
}
