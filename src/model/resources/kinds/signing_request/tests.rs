//! The lifecycle of a CertificateSigningRequest, from creation through approval to signing.

use crate::kind::Subresource;
use crate::kinds::tests::strategy::{NOW, create, update};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

/// A request for `CN=jane`; its private key was discarded.
const REQUEST: &str = "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISk1IRUNBUUF3RHpFTk1Bc0dBMVVFQXd3RWFtRnVaVEJaTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSApBMElBQlBIZFdHdTU3aEM0QWJiUG80c0lFa01CRmFFYjh4Y3FKTk9YTUh6U01nTS9UVE9VYzV6TEN4WUxxdXBRCm1mVXdrUFZvc2NnL1RVT0F2cWNxNzJzRjE1cWdBREFLQmdncWhrak9QUVFEQWdOSUFEQkZBaUE2WHF4MU0vaEEKMXBJV0dkbVNHR3JUbEdnTzdwaDdJa1A3WUlLNlA1d2hlUUloQUwvczl0UEpkUm1QaE4xV2t6YjJZckhzdXRqegorMWRVajJ2L1QydEtPM0pQCi0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=";

fn request() -> Value {
    json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": { "name": "jane" },
        "spec": { "request": REQUEST, "signerName": "x.io/users", "usages": ["client auth"] },
        "status": { "conditions": [{ "type": "Approved", "status": "True" }] },
    })
}

fn messages(causes: &[Cause]) -> Vec<String> {
    causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
}

#[test]
fn approval_needs_approval_subresource_and_is_final() {
    let created = create(&request()).unwrap();
    assert_eq!(created["status"], json!({}));

    let approved = json!([{ "type": "Approved", "status": "True", "lastUpdateTime": "2026-01-01T00:00:00Z" }]);
    let mut desired = created.clone();
    set(&mut desired, "status.conditions", approved);
    set(&mut desired, "spec.signerName", "x.io/other");

    let same = update(&desired, &created, None).unwrap();
    assert_eq!(
        (&same["spec"], &same["status"]),
        (&created["spec"], &created["status"]),
        "spec and status are unchanged"
    );

    assert_eq!(
        messages(&update(&desired, &created, Some(Subresource::Status)).unwrap_err()),
        ["status.conditions: Forbidden: updates may not add a condition of type \"Approved\""]
    );

    let approved = update(&desired, &created, Some(Subresource::Approval)).unwrap();
    assert_eq!(approved.list("status.conditions")[0].text("lastTransitionTime"), NOW);
    assert_eq!(super::conditions::summary(&approved), "Approved");

    let mut revoked = approved.clone();
    set(&mut revoked, "status.conditions", json!([]));
    assert_eq!(
        messages(&update(&revoked, &approved, Some(Subresource::Approval)).unwrap_err()),
        ["status.conditions: Forbidden: updates may not remove a condition of type \"Approved\""]
    );

    let mut both = approved.clone();
    set(
        &mut both,
        "status.conditions",
        json!([approved["status"]["conditions"][0], { "type": "Denied", "status": "False" }]),
    );
    assert_eq!(
        messages(&update(&both, &approved, Some(Subresource::Approval)).unwrap_err()),
        [
            "status.conditions[1].status: Unsupported value: \"False\": supported values: \"True\"",
            "status.conditions: Invalid value: \"Denied\": Approved and Denied conditions are mutually exclusive",
        ]
    );

    let mut issued = approved.clone();
    set(&mut issued, "status.certificate", REQUEST);
    assert_eq!(
        messages(&update(&issued, &approved, Some(Subresource::Status)).unwrap_err()),
        [
            "status.certificate: Invalid value: \"<certificate data>\": only CERTIFICATE PEM blocks are allowed, found \"CERTIFICATE REQUEST\""
        ]
    );
}

#[test]
fn invalid_requests_get_upstream_errors() {
    let with = |path: &str, value: Value| {
        let mut request = request();
        set(&mut request, path, value);
        messages(&create(&request).unwrap_err())
    };

    assert!(with("spec.request", json!("aGk="))[0].ends_with("PEM block type must be CERTIFICATE REQUEST"));
    assert_eq!(with("spec.usages", json!(["sing", "any", "any"]))[1..], ["spec.usages[2]: Duplicate value: \"any\""]);
    assert_eq!(
        with("spec.signerName", json!("users")),
        [
            "spec.signerName: Invalid value: \"users\": must be a fully qualified domain and path of the form 'example.com/signer-name'"
        ]
    );
    assert_eq!(
        with("spec.expirationSeconds", json!(599)),
        ["spec.expirationSeconds: Invalid value: 599: may not specify a duration less than 600 seconds (10 minutes)"]
    );
}
