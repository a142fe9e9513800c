//! Tests of the audit events that requests produce.

use crate::Auditor;
use crate::admission::{AdmissionContext, AdmissionPlugin, built_in};
use crate::auth::{AuthnError, CertificateError, UserInfo};
use crate::config::ApiConfig;
use crate::http::client::{Client, client_with_api, request};
use crate::webhook_client::{NoopWebhookClient, PlanError};
use crate::write::Api;
use http_body_util::BodyExt as _;
use raftsman_apimachinery::value::At;
use raftsman_config::{AuditConfig, AuditLogConfig};
use raftsman_state::memory::MemoryStore;
use serde_json::{Value, json};
use std::sync::Arc;
use tempfile::TempDir;

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitManagedFields: true
omitStages: [RequestReceived]
rules:
- { level: Metadata, resources: [{ group: '', resources: [secrets] }] }
- { level: None, nonResourceURLs: ['/livez*'] }
- { level: RequestResponse }
";

struct Panicking;

impl AdmissionPlugin for Panicking {
    fn name(&self) -> &'static str {
        "Panicking"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        assert!(review.object.text("metadata.name") != "bad", "a bad name");
        Ok(())
    }
}

struct Audited {
    client: Client,
    auditor: Arc<Auditor>,
    dir: TempDir,
}

async fn audited(policy: &str) -> Audited {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("policy"), policy).unwrap();
    let log = AuditLogConfig { path: dir.path().join("log"), max_size: 1, max_age: 0, max_backups: 0 };
    let config = AuditConfig { policy_file: dir.path().join("policy"), log: Some(log), webhook: None };
    let auditor = Auditor::open(&config).unwrap();

    let store = Arc::new(MemoryStore::default());
    let config = ApiConfig { audit: Some(auditor.clone()), ..ApiConfig::default() };
    let api = Arc::new(Api::with_admission(store.clone(), config, Arc::new(NoopWebhookClient), |access| {
        let mut all = built_in(access);
        all.push(Box::new(Panicking));
        all
    }));

    Audited { client: client_with_api(api, store).await, auditor, dir }
}

impl Audited {
    /// All events written so far.
    async fn events(&self) -> Vec<Value> {
        self.auditor.flush().await;
        let text = std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    async fn last(&self) -> Value {
        self.events().await.pop().unwrap()
    }
}

#[tokio::test]
async fn event_matches_upstream_format() {
    let a = audited(POLICY).await;
    let maps = "/api/v1/namespaces/default/configmaps";
    let body = r#"{ "metadata": { "name": "m" },
        "data": { "a": "b" } }"#;
    let headers = [("audit-id", "mine"), ("user-agent", "kubectl/v1"), ("x-forwarded-for", "10.1.1.1")];

    let created = a.client.send("POST", &format!("{maps}?fieldManager=x"), &headers, body).await;
    assert_eq!((created.code, created.headers["audit-id"].to_str().unwrap()), (201, "mine"));

    let mut event = a.last().await;
    let response_object = event["responseObject"].take();
    assert_eq!((response_object.text("metadata.name"), response_object.has("metadata.managedFields")), ("m", false));
    for time in ["requestReceivedTimestamp", "stageTimestamp"] {
        assert_eq!(event[time].take().as_str().unwrap().len(), "2026-01-02T03:04:05.000000Z".len());
    }

    let expected = json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "RequestResponse", "auditID": "mine",
        "stage": "ResponseComplete", "requestURI": format!("{maps}?fieldManager=x"), "verb": "create",
        "user": { "username": "admin", "groups": ["system:masters", "system:authenticated"] },
        "sourceIPs": ["10.1.1.1"], "userAgent": "kubectl/v1",
        "objectRef": { "resource": "configmaps", "namespace": "default", "name": "m", "apiVersion": "v1" },
        "responseStatus": { "metadata": {}, "code": 201 },
        "requestObject": { "metadata": { "name": "m" }, "data": { "a": "b" } },
        "responseObject": null, "requestReceivedTimestamp": null, "stageTimestamp": null,
        "annotations": { "authorization.k8s.io/decision": "allow", "authorization.k8s.io/reason": "" },
    });
    assert_eq!(event, expected);
}

#[tokio::test]
async fn metadata_level_omits_secret_contents() {
    let a = audited(POLICY).await;

    let body = r#"{"metadata":{"name":"s"},"stringData":{"a":"hidden"}}"#;
    assert_eq!(a.client.send("POST", "/api/v1/namespaces/default/secrets", &[], body).await.code, 201);
    let event = a.last().await;
    assert_eq!((event.text("level"), event.text("objectRef.name")), ("Metadata", "s"));
    assert!(!event.to_string().contains("hidden") && event.at("requestObject").is_null());

    let before = a.events().await.len();
    a.client.send("GET", "/livez", &[], "").await;
    assert_eq!(a.events().await.len(), before);

    let metrics = a.auditor.metrics();
    assert!(metrics.contains("apiserver_audit_level_total{level=\"None\"} 1\n"), "{metrics}");
    assert!(metrics.contains("apiserver_audit_error_total{plugin=\"buffered\"} 0\n"), "{metrics}");
}

#[tokio::test]
async fn logs_rejected_requests() {
    let a = audited(POLICY).await;
    let audit_request = async |user: Result<UserInfo, AuthnError>| {
        let http_request = request("GET", "/api/v1/namespaces/default/pods", &[("impersonate-user", "x")], "");
        a.client.handler.handle(http_request, user).await.into_body().collect().await.unwrap();
        a.last().await
    };

    let jane = audit_request(Ok(UserInfo::new("jane", []))).await;
    assert_eq!((jane.int("responseStatus.code"), jane.text("responseStatus.reason")), (Some(403), "Forbidden"));
    assert!(jane.at("impersonatedUser").is_null(), "jane may not impersonate");

    let admin = audit_request(Ok(UserInfo::new("admin", ["system:masters".to_owned()]))).await;
    assert_eq!((admin.text("user.username"), admin.text("impersonatedUser.username")), ("admin", "x"));
    assert_eq!(admin["annotations"]["authorization.k8s.io/decision"], "forbid");

    let forged = audit_request(Err(AuthnError::rejected(CertificateError::Expired))).await;
    assert_eq!((forged.text("stage"), forged.at("user")), ("ResponseStarted", &json!({})));
    assert_eq!((forged.int("responseStatus.code"), forged.text("responseStatus.status")), (Some(401), "Failure"));
}

#[tokio::test]
async fn a_watch_is_complete_when_it_ends() {
    let a = audited("{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, verbs: [watch]}]}").await;
    let stages =
        async || -> Vec<String> { a.events().await.iter().map(|event| event.text("stage").to_owned()).collect() };
    let watch = a.client.watch("resourceVersion=0").await;
    assert_eq!(stages().await, ["RequestReceived", "ResponseStarted"]);
    drop(watch);
    assert_eq!(stages().await, ["RequestReceived", "ResponseStarted", "ResponseComplete"]);
}

#[tokio::test]
async fn admission_adds_audit_annotations() {
    let a = audited(POLICY).await;
    let create = async |path: &str, body: Value| {
        let response = a.client.send("POST", path, &[], body.to_string()).await;
        assert!(response.code < 300, "{}", response.json());
    };

    let labels = json!({ "metadata": { "labels": { "pod-security.kubernetes.io/audit": "restricted" } } });
    let merge = [("content-type", "application/merge-patch+json")];
    assert_eq!(a.client.send("PATCH", "/api/v1/namespaces/default", &merge, labels.to_string()).await.code, 200);

    let group = "/apis/admissionregistration.k8s.io/v1";
    let rules = json!({ "resourceRules": [{
        "operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"],
    }] });
    let policy = json!({ "metadata": { "name": "names" }, "spec": {
        "matchConstraints": rules,
        "validations": [{ "expression": "object.metadata.name != 'p'", "message": "not so" }],
        "auditAnnotations": [
            { "key": "name", "valueExpression": "'is ' + object.metadata.name" },
            { "key": "none", "valueExpression": "null" },
        ],
    } });
    create(&format!("{group}/validatingadmissionpolicies"), policy).await;
    let binding =
        json!({ "metadata": { "name": "b" }, "spec": { "policyName": "names", "validationActions": ["Audit"] } });
    create(&format!("{group}/validatingadmissionpolicybindings"), binding).await;

    let pod = json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    create("/api/v1/namespaces/default/pods", pod).await;

    let annotations = a.last().await["annotations"].take();
    assert_eq!(annotations["pod-security.kubernetes.io/enforce-policy"], "privileged:latest");
    let violations = annotations["pod-security.kubernetes.io/audit-violations"].as_str().unwrap();
    assert!(violations.starts_with("would violate PodSecurity \"restricted:latest\": "), "{violations}");
    assert_eq!((annotations["names/name"].as_str(), annotations.get("names/none")), (Some("is p"), None));

    let failure = annotations["validation.policy.admission.k8s.io/validation_failure"].as_str().unwrap();
    let failure: Value = serde_json::from_str(failure).unwrap();
    let expected = json!([{
        "message": "not so", "policy": "names", "binding": "b", "expressionIndex": 0, "validationActions": ["Audit"],
    }]);
    assert_eq!(failure, expected);
}

#[tokio::test]
async fn panic_is_logged_with_panic_stage() {
    let a = audited(POLICY).await;
    let path = "/api/v1/namespaces/default/configmaps";
    assert_eq!(a.client.send("POST", path, &[], r#"{"metadata":{"name":"bad"}}"#).await.code, 500);
    let event = a.last().await;
    assert_eq!((event.text("stage"), event.text("responseStatus.message")), ("Panic", "APIServer panic'd: a bad name"));
}
