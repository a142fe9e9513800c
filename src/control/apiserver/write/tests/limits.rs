//! Tests of LimitRange and Pod Security admission.

use crate::write::fixture::{fixture, pod, target, value};
use crate::write::*;
use raftsman_apimachinery::value::set;
use serde_json::{Value, json};

#[tokio::test]
async fn containers_get_the_limits_of_their_namespace() {
    let f = fixture().await;
    let limits = json!([
        { "type": "Container", "min": { "cpu": "50m" }, "max": { "cpu": "500m" }, "defaultRequest": { "cpu": "100m" } },
        { "type": "PersistentVolumeClaim", "max": { "storage": "1Gi" } },
    ]);
    let range = json!({ "metadata": { "name": "l" }, "spec": { "limits": limits } });
    f.create("limitranges", range).await.unwrap();

    let created = value(&f.create("pods", pod("plain")).await.unwrap());
    let given = json!({ "requests": { "cpu": "100m" }, "limits": { "cpu": "500m" } });
    assert_eq!(created["spec"]["containers"][0]["resources"], given);
    assert_eq!(created["status"]["qosClass"], "Burstable");

    let mut large = pod("large");
    set(&mut large["spec"]["containers"][0], "resources.requests.cpu", "600m");
    let error = f.create("pods", large).await.unwrap_err();
    assert_eq!((error.code, error.reason), (422, "Invalid"), "the request exceeds the default limit: {error}");

    let mut large = pod("large");
    set(&mut large["spec"]["containers"][0], "resources.limits.cpu", "600m");
    let error = f.create("pods", large).await.unwrap_err();
    let expected = "pods \"large\" is forbidden: maximum cpu usage per Container is 500m, but limit is 600m";
    assert_eq!((error.code, error.message.as_str()), (403, expected));

    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "2Gi" } } });
    let claim = json!({ "metadata": { "name": "c" }, "spec": spec });
    let error = f.create("persistentvolumeclaims", claim).await.unwrap_err();
    let expected = "maximum storage usage per PersistentVolumeClaim is 1Gi, but request is 2Gi";
    assert!(error.message.ends_with(expected), "{error}");
}

#[tokio::test]
async fn pod_security_level_of_the_namespace_is_enforced() {
    let f = fixture().await;
    let mut bad = pod("bad");
    set(&mut bad, "spec.hostPID", true);
    f.create("pods", bad.clone()).await.unwrap();

    let ns = target("namespaces", "default");
    let label = async |level: &str| {
        let options = WriteOptions::default();
        let patch = json!({ "metadata": { "labels": { "pod-security.kubernetes.io/enforce": level } } });
        let result = f.api.patch(&f.caller, &ns, PatchKind::Merge, &patch, &options).await;
        (result.map(drop), options.warnings.take())
    };

    let (error, _) = label("strict").await;
    let expected = "Namespace \"default\" is invalid: metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: \"strict\": must be one of privileged, baseline, restricted";
    assert_eq!(error.unwrap_err().message, expected);

    let warnings = [
        "existing pods in namespace \"default\" violate the new PodSecurity enforce level \"baseline:latest\"",
        "bad: host namespaces",
    ];
    assert_eq!(label("baseline").await, (Ok(()), warnings.map(str::to_owned).to_vec()));

    set(&mut bad, "metadata.name", "worse");
    let error = f.create("pods", bad.clone()).await.unwrap_err();
    let expected =
        "pods \"worse\" is forbidden: violates PodSecurity \"baseline:latest\": host namespaces (hostPID=true)";
    assert_eq!((error.code, error.message.as_str()), (403, expected));
    f.create("pods", pod("good")).await.unwrap();

    // An existing pod is unaffected, even when its labels change.
    let relabelled = |old: &Value| {
        let mut new = old.clone();
        set(&mut new, "metadata.labels", json!({ "a": "b" }));
        Some(new)
    };
    f.api.modify(&f.caller, &target("pods", "bad"), relabelled).await.unwrap();

    // Creating a workload warns about its pods' violations.
    let template = json!({ "metadata": { "labels": { "a": "b" } }, "spec": bad["spec"] });
    let set = json!({ "metadata": { "name": "r" }, "spec": { "selector": { "matchLabels": { "a": "b" } }, "template": template } });
    let options = WriteOptions::default();
    f.api.create(&f.caller, &target("replicasets", ""), set, &options).await.unwrap();
    let warnings = options.warnings.take();
    let expected = "would violate PodSecurity \"baseline:latest\": host namespaces (hostPID=true)";
    assert!(warnings.iter().any(|warning| warning == expected), "{warnings:?}");
}
