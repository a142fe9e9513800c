use super::*;
use k8s_openapi::api::core::v1::Node;
use raftsman_api::fencing::{CONDITION, WITNESSES_IN_USE_ANNOTATION, witnesses_in_use};
use raftsman_apiserver::write::{DeleteOptions, WriteOptions};
use raftsman_master_leader::{ApiExecutor, StoreViews};
use raftsman_proto::v1::{NodeReport, PodAdmission, PodReport};
use raftsman_reconciler::{EventRecorder, SystemClock};
use raftsman_state::memory::MemoryStore;
use serde_json::Value;
use tonic::Code;

const ORIGINAL: &str = "10.0.0.1";
const CLONE: &str = "10.0.0.2";

fn administrator() -> Caller {
    Caller { term: None, ..Caller::leader(0) }
}

async fn create(api: &Api, group: &str, plural: &str, namespace: &str, object: Value) -> String {
    let target = target(group, plural, namespace, "").unwrap();
    api.create(&administrator(), &target, object, &WriteOptions::default()).await.unwrap().meta.uid.to_string()
}

/// A node `n1` at [`ORIGINAL`] with the pod `x/db`, and that pod's uid.
async fn node_with_pod() -> (Reports, String) {
    let api = Api::new(Arc::new(MemoryStore::default()), raftsman_apiserver::ApiConfig::default());
    let views = StoreViews(api.store().clone());
    let executor = ApiExecutor::new(api.clone(), None);
    let recorder = EventRecorder::new(Arc::new(views), Arc::new(executor), Arc::new(SystemClock::new()));
    let reports = Reports::new(api.clone(), "n1", Arc::new(recorder));
    report(&reports, "True").await;

    let object = |kind: &str, name: &str| json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name } });
    create(&api, "", "namespaces", "", object("Namespace", "x")).await;
    create(&api, "", "serviceaccounts", "x", object("ServiceAccount", "default")).await;
    let mut pod = object("Pod", "db");
    pod["spec"] = json!({ "nodeName": "n1", "containers": [{ "name": "c", "image": "i" }] });
    let uid = create(&api, "", "pods", "x", pod).await;

    (reports, uid)
}

async fn report(reports: &Reports, ready: &str) {
    let node = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" },
        "status": {
            "addresses": [{ "type": "InternalIP", "address": ORIGINAL }],
            "conditions": [{ "type": "Ready", "status": ready }],
        },
    });
    reports.node(&NodeReport { json: node.to_string().into() }).await.unwrap();
}

async fn admit(reports: &Reports, uid: &str) -> String {
    let namespace = "x".to_owned();
    let name = "db".to_owned();
    let uid = uid.to_owned();
    reports.admit(PodAdmission { namespace, name, uid, promise: "epoch 1".to_owned(), sequence: 1 }).await.error
}

#[tokio::test]
async fn a_second_host_gets_a_nodes_name_only_when_the_first_is_lost_and_has_no_identities() {
    let (reports, uid) = node_with_pod().await;
    let claim = async |address: &str| Holder::new("n1", address).unwrap().claim(&reports).await;
    let renew = |address: &str| Holder::new("n1", address).unwrap().check(&reports.api.store().view());
    assert!(claim(ORIGINAL).await.is_ok(), "a restart");
    let error = claim(CLONE).await.unwrap_err();
    assert_eq!(error.code(), Code::AlreadyExists);
    assert!([ORIGINAL, CLONE, "is alive"].iter().all(|part| error.message().contains(part)), "{error}");

    assert_eq!(admit(&reports, &uid).await, "");
    report(&reports, "Unknown").await;
    assert!(claim(CLONE).await.unwrap_err().message().contains("pods with an identity"));
    assert!(renew(CLONE).is_err() && renew(ORIGINAL).is_ok());

    let pod = target("", "pods", "x", "db").unwrap();
    reports.api.delete(&administrator(), &pod, &DeleteOptions::immediate(&uid)).await.unwrap();
    let volumes = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "local" } }]);
    let spec = json!({ "nodeName": "n1", "containers": [{ "name": "c", "image": "i" }], "volumes": volumes });
    let unfenced = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "db" }, "spec": spec });
    let uid = create(&reports.api, "", "pods", "x", unfenced).await;
    assert!(claim(CLONE).await.is_err(), "an unfenced pod with a claim would run twice too");
    reports.api.delete(&administrator(), &pod, &DeleteOptions::immediate(&uid)).await.unwrap();
    claim(CLONE).await.unwrap();
    assert!(renew(CLONE).is_ok() && renew(ORIGINAL).is_err());
}

#[tokio::test]
async fn a_failing_status_webhook_does_not_keep_a_fenced_pod_from_being_admitted() {
    let (reports, uid) = node_with_pod().await;
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": { "name": "down" },
        "webhooks": [{
            "name": "down.example.org", "admissionReviewVersions": ["v1"], "sideEffects": "None", "failurePolicy": "Fail",
            "clientConfig": { "service": { "namespace": "x", "name": "absent" } },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods/status"] }],
        }],
    });
    create(&reports.api, "admissionregistration.k8s.io", "validatingwebhookconfigurations", "", webhook).await;

    let namespace = "x".to_owned();
    let name = "db".to_owned();
    let status = r#"{"phase": "Running"}"#.into();
    let response = reports.pod(PodReport { namespace, name, uid: uid.clone(), status, sequence: 1 }).await;
    assert!(response.error.contains("down.example.org"), "{response:?}");

    assert_eq!(admit(&reports, &uid).await, "");
    let view = reports.api.store().view();
    let pod = view.by_index(POD_NODE, "n1").next().unwrap();
    assert!(String::from_utf8_lossy(&pod.json()).contains(CONDITION));
}

#[tokio::test]
async fn a_node_whose_certificate_lacks_its_address_stops_being_a_witness() {
    let (reports, _) = node_with_pod().await;
    let node = target("", "nodes", "", "n1").unwrap();
    let capable = json!({ WITNESSES_IN_USE_ANNOTATION: "7" });

    // The certificate of these reports names no address.
    for (annotations, addresses, expected) in
        [(capable.clone(), json!([]), Some(7)), (capable, json!([{ "type": "InternalIP", "address": ORIGINAL }]), None)]
    {
        let report = json!({ "metadata": { "annotations": annotations }, "status": { "addresses": addresses } });
        reports.node(&NodeReport { json: report.to_string().into() }).await.unwrap();
        let stored = reports.api.modify(&administrator(), &node, |_| None).await.unwrap();
        assert_eq!(witnesses_in_use(&objects::decode::<Node>(&stored).unwrap()), expected, "{report}");
    }
}

#[tokio::test]
async fn lease_renewals_parse_the_node_once() {
    let (reports, _) = node_with_pod().await;
    let view = reports.api.store().view();
    Holder::new("n1", ORIGINAL).unwrap().check(&view).unwrap();
    let node = view.get(&Key::new(&NODES, "", "n1")).unwrap();
    let kept = node.summary::<RegisteredHost>(|_| panic!("parsed again"));
    assert_eq!(kept.addresses, [ORIGINAL.parse::<IpAddr>().unwrap()]);
}
