//! Strategy tests of ClusterTrustBundle, PodCertificateRequest and their volume projections.

use super::{assert_rejected, create, update};
use crate::kind::Subresource;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::status::Cause;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use serde_json::{Value, json};

/// Returns a self-signed certificate for `key`, valid for `days` days from 1 March 2026.
fn certificate(key: &KeyPair, is_ca: bool, days: u8) -> String {
    let mut params = CertificateParams::default();
    params.is_ca = if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::NoCa };
    params.not_before = date_time_ymd(2026, 3, 1);
    params.not_after = date_time_ymd(2026, 3, 1 + days);
    params.self_signed(key).unwrap().pem()
}

fn error_text(outcome: Result<Value, Vec<Cause>>) -> String {
    let causes = outcome.err().unwrap_or_default();
    causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect::<Vec<_>>().join("; ")
}

#[track_caller]
fn assert_error_ends_with(outcome: Result<Value, Vec<Cause>>, expected: &str) {
    let errors = error_text(outcome);
    assert!(errors.ends_with(expected) && errors.is_empty() == expected.is_empty(), "{errors:?}, not {expected:?}");
}

#[test]
fn trust_bundle_needs_unique_cas_and_signer_prefix() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let anchor = certificate(&key, true, 1);
    let leaf = certificate(&key, false, 1);
    let bundle = |name: &str, signer: &str, anchors: &str| {
        json!({
            "apiVersion": "certificates.k8s.io/v1beta1", "kind": "ClusterTrustBundle", "metadata": {"name": name},
            "spec": {"signerName": signer, "trustBundle": anchors},
        })
    };

    for (name, signer, anchors, expected) in [
        ("roots", "", format!("Ours:\n{anchor}").replace('\n', "\r\n"), ""),
        ("x.io:a:roots", "x.io/a", anchor.clone(), ""),
        ("roots", "x.io/a", anchor.clone(), "must be named with prefix x.io:a:"),
        ("x.io:a:roots", "", anchor.clone(), "must not have \":\" in its name"),
        ("roots", "", "none".to_owned(), "at least one trust anchor must be provided"),
        ("roots", "", format!("{anchor}{leaf}"), "entry 1 does not have the CA bit set"),
        ("roots", "", key.serialize_pem(), "entry 0 has bad block type: PRIVATE"),
        ("roots", "", anchor.repeat(2), "duplicate trust anchor (indices [0 1])"),
    ] {
        let errors = error_text(create(&bundle(name, signer, &anchors)));
        assert!(errors.contains(expected) && errors.is_empty() == expected.is_empty(), "{errors:?}, not {expected:?}");
    }
}

#[test]
fn pod_certificate_is_issued_once_for_the_requested_key() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let stub = CertificateParams::default().serialize_request(&key).unwrap().der().to_vec();
    let request = |stub: &[u8]| {
        json!({
            "apiVersion": "certificates.k8s.io/v1beta1", "kind": "PodCertificateRequest",
            "metadata": {"name": "r", "namespace": "d"},
            "spec": {
                "signerName": "x.io/a", "podName": "p", "podUID": "1", "serviceAccountName": "s", "serviceAccountUID": "2",
                "nodeName": "n", "nodeUID": "3", "stubPKCS10Request": STANDARD.encode(stub),
            },
        })
    };
    let mut forged = stub.clone();
    *forged.last_mut().unwrap() ^= 1;
    assert_error_ends_with(create(&request(&forged)), "invalid signature");
    let pending = create(&request(&stub)).unwrap();
    assert_eq!(pending["spec"]["maxExpirationSeconds"], 86400);

    let conditions = |kind: &str| json!([{"type": kind, "status": "True", "reason": "So", "message": "", "lastTransitionTime": "2026-03-01T00:00:00Z"}]);
    let set_status = |old: &Value, field: &str, value: Value| {
        let mut new = old.clone();
        new["status"] = json!({
            "conditions": conditions("Issued"), "certificateChain": certificate(&key, false, 1),
            "notBefore": "2026-03-01T00:00:00Z", "beginRefreshAt": "2026-03-01T12:00:00Z", "notAfter": "2026-03-02T00:00:00Z",
        });
        new["status"][field] = value;
        update(&new, old, Some(Subresource::Status))
    };
    let another = certificate(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), false, 1);
    for (field, value, expected) in [
        ("certificateChain", json!(another), "was not issued to the requested public key"),
        ("certificateChain", json!(certificate(&key, false, 2)), "<= spec.maxExpirationSeconds (86400)"),
        ("notAfter", json!("2026-03-03T00:00:00Z"), "NotAfter time encoded in the leaf certificate"),
        ("beginRefreshAt", json!("2026-03-01T23:55:00Z"), "10 minutes before status.notAfter"),
        ("conditions", conditions("Denied"), "when denying or failing the PodCertificateRequest"),
    ] {
        assert_error_ends_with(set_status(&pending, field, value), expected);
    }
    let issued = set_status(&pending, "conditions", conditions("Issued")).unwrap();
    assert_error_ends_with(set_status(&issued, "conditions", conditions("Issued")), "is issued, denied, or failed");
}

#[test]
fn rejects_incomplete_certificate_projections() {
    assert_rejected(
        "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: d}, spec: {containers: [{name: c, image: i}], volumes: [{name: v, \
         projected: {sources: [{clusterTrustBundle: {path: a}}, {podCertificate: {signerName: x.io/a, keyType: RSA1024}}]}}]}}",
        &[
            "spec.volumes[0].projected.sources[0].clusterTrustBundle: Required value: either name or signerName",
            "spec.volumes[0].projected.sources[1].podCertificate.keyType: Unsupported value: \"RSA1024\"",
            "spec.volumes[0].projected.sources[1].podCertificate: Required value: specify at least one of",
        ],
    );
}
