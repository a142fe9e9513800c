use super::*;
use raftsman_api::devices::FINALIZER;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::testing::Cluster;
use serde_json::{Value, json};

fn pod(cluster: &mut Cluster, name: &str, node: Option<&str>, claim: Value) -> Arc<Object> {
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x"},
        "spec": {"containers": [], "nodeName": node, "resourceClaims": [claim]}, "status": {"phase": "Pending"},
    }))
}

fn template(cluster: &mut Cluster) -> Arc<Object> {
    let spec = json!({"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpus"}}]}});
    cluster.put(json!({
        "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaimTemplate", "metadata": {"name": "t", "namespace": "x"},
        "spec": {"metadata": {"labels": {"of": "t"}}, "spec": spec},
    }))
}

fn allocated(cluster: &mut Cluster, finalizers: &[&str]) -> Key {
    let claim = json!({
        "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
        "metadata": {"name": "c", "namespace": "x", "finalizers": finalizers}, "spec": {}, "status": {"allocation": {}},
    });
    cluster.put(claim).key.clone()
}

/// The names of the keys that the latest change to this object's resource affects.
fn affected_names(cluster: &Cluster, changed: &Key) -> Vec<String> {
    let view = cluster.view();
    let change = view.changes_after(&changed.resource, 0).unwrap().last().unwrap().clone();
    ResourceClaimController.affected_keys(&change, &view).iter().map(|key| key.name().to_owned()).collect()
}

fn consumers(cluster: &Cluster, claim: &Key) -> Vec<String> {
    cluster.json(claim).list("status.reservedFor").iter().map(|consumer| consumer.text("name").to_owned()).collect()
}

#[test]
fn claim_is_generated_once_and_deleted_when_the_pod_finishes() {
    let mut cluster = Cluster::default();
    let pod = pod(&mut cluster, "p", None, json!({"name": "gpu", "resourceClaimTemplateName": "t"}));
    let plan_text = cluster.step(&ResourceClaimController, &pod.key).to_string();
    assert!(
        plan_text.contains("FailedResourceClaimCreation: PodResourceClaim gpu: resource claim template \"t\""),
        "{plan_text}"
    );

    let template = template(&mut cluster);
    assert_eq!(affected_names(&cluster, &template.key), ["p"]);

    // The leader dies between its two writes.
    let now = cluster.now();
    let plan = ResourceClaimController.plan(&cluster.view(), &pod.key, &now);
    cluster.execute(plan.actions().next().unwrap()).unwrap();
    cluster.settle(&[&ResourceClaimController]);

    let [name] = &cluster.names(&DEVICE_CLAIMS)[..] else { unreachable!("{:?}", cluster.names(&DEVICE_CLAIMS)) };
    assert!(name.starts_with("p-gpu-"), "{name}");
    assert_eq!(
        cluster.json(&pod.key)["status"]["resourceClaimStatuses"],
        json!([{"name": "gpu", "resourceClaimName": name}])
    );

    let claim = cluster.json(&Key::new(&DEVICE_CLAIMS, "x", name));
    assert_eq!(claim["metadata"]["labels"], json!({"of": "t"}));
    assert_eq!(claim["metadata"]["ownerReferences"][0]["uid"], *pod.meta.uid);
    assert_eq!(claim["spec"], cluster.json(&template.key)["spec"]["spec"]);

    cluster.edit(&pod.key, |pod| set(pod, "status.phase", "Succeeded"));
    assert!(affected_names(&cluster, &pod.key).contains(name));
    cluster.settle(&[&ResourceClaimController]);
    assert!(cluster.names(&DEVICE_CLAIMS).is_empty());
}

#[test]
fn shared_claim_stays_allocated_until_its_last_pod_finishes() {
    let mut cluster = Cluster::default();
    let claim = allocated(&mut cluster, &[FINALIZER]);
    let [a, b] =
        ["a", "b"].map(|name| pod(&mut cluster, name, Some("n1"), json!({"name": "gpu", "resourceClaimName": "c"})));

    cluster.settle(&[&ResourceClaimController]);
    assert_eq!(consumers(&cluster, &claim), ["a", "b"], "manually bound pods get a reservation");

    cluster.remove(&a.key);
    assert!(affected_names(&cluster, &a.key).contains(&"c".to_owned()));
    cluster.delete(cluster.json(&b.key), None, None);
    cluster.settle(&[&ResourceClaimController]);
    assert_eq!(consumers(&cluster, &claim), ["b"], "the pod is still terminating");
    assert!(cluster.json(&claim).has("status.allocation"));

    let sidecar =
        json!({"name": "s", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {"running": {}}});
    cluster.edit(&b.key, |pod| set(pod, "status", json!({"phase": "Failed", "initContainerStatuses": [sidecar]})));
    cluster.settle(&[&ResourceClaimController]);
    assert_eq!(consumers(&cluster, &claim), ["b"], "its sidecar has yet to stop");

    cluster.edit(&b.key, |pod| set(pod, "status", json!({"phase": "Failed"})));
    let waiting = pod(&mut cluster, "w", None, json!({"name": "gpu", "resourceClaimName": "c"}));
    cluster.settle(&[&ResourceClaimController]);
    assert_eq!(cluster.json(&claim)["status"], json!({}));
    assert!(cluster.json(&claim).has("metadata.finalizers"), "the scheduler is about to allocate it");

    cluster.remove(&waiting.key);
    cluster.settle(&[&ResourceClaimController]);
    assert!(!cluster.json(&claim).has("metadata.finalizers"));
}

#[test]
fn foreign_allocation_is_left_alone() {
    let mut cluster = Cluster::default();
    let claim = allocated(&mut cluster, &[]);
    let gone = json!({"resource": "pods", "name": "gone", "uid": "u"});
    cluster.edit(&claim, |claim| set(claim, "status.reservedFor", json!([gone])));
    cluster.settle(&[&ResourceClaimController]);
    assert_eq!(cluster.json(&claim)["status"], json!({"allocation": {}}));
}

#[test]
fn long_names_yield_valid_claim_names() {
    let mut cluster = Cluster::default();
    template(&mut cluster);
    for length in 40..80 {
        let entry = json!({"name": "g".repeat(20), "resourceClaimTemplateName": "t"});
        pod(&mut cluster, &format!("{}a", "a.".repeat(length)), None, entry);
    }
    cluster.settle(&[&ResourceClaimController]);
    let names = cluster.names(&DEVICE_CLAIMS);
    assert_eq!(names.len(), 40);
    assert!(names.iter().all(|name| name.len() <= 63 && !name.contains(".-")), "{names:?}");
}
