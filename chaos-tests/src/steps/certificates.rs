//! End-to-end step for pod certificates and ClusterTrustBundles, with this test as the signer.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use rcgen::{BasicConstraints, CertificateParams, CertificateSigningRequestParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const SIGNER: &str = "example.com/pods";
const REQUEST: &str = "podcertificaterequests --field-selector=spec.podName=certified";

fn new_ca() -> Result<CertifiedIssuer<'static, KeyPair>> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?)
}

fn bundle(anchor: &str) -> String {
    let spec = json!({"signerName": SIGNER, "trustBundle": anchor});
    let metadata = json!({"name": "example.com:pods:roots"});
    json!({"apiVersion": "certificates.k8s.io/v1beta1", "kind": "ClusterTrustBundle", "metadata": metadata, "spec": spec})
        .to_string()
}

fn pod() -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: certified}}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: {BUSYBOX}, command: [sleep, "1000"], volumeMounts: [{{name: tls, mountPath: /tls}}]}}]
  volumes:
  - name: tls
    projected:
      sources:
      - podCertificate: {{signerName: {SIGNER}, keyType: ECDSAP256, keyPath: key, certificateChainPath: chain}}
      - clusterTrustBundle: {{signerName: {SIGNER}, labelSelector: {{}}, path: roots}}
"#
    )
}

/// The status that issues the requested certificate, valid for an hour from now.
fn issued_status(request: &Value, ca: &CertifiedIssuer<'_, KeyPair>) -> Result<Value> {
    let stub = STANDARD.decode(request["spec"]["stubPKCS10Request"].as_str().context("no stub")?)?;
    let mut csr = CertificateSigningRequestParams::from_der(&stub.into())?;

    let now = Timestamp::now().as_second();
    let after = |seconds: u64| UNIX_EPOCH + Duration::from_secs(now.unsigned_abs() + seconds);
    csr.params.not_before = after(0).into();
    csr.params.not_after = after(3600).into();

    let [begin, refresh, end] =
        [0, 1800, 3600].map(|seconds| Timestamp::try_from(after(seconds)).map(|at| at.to_string()));
    let begin = begin?;
    Ok(json!({
        "conditions": [{"type": "Issued", "status": "True", "reason": "Known", "message": "", "lastTransitionTime": begin}],
        "certificateChain": csr.signed_by(ca)?.pem(),
        "notBefore": begin, "beginRefreshAt": refresh?, "notAfter": end?,
    }))
}

/// The pod waits for its signer, starts with a key and the matching certificate, and sees its trust anchors change.
pub fn pod_certificate(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let first = new_ca()?;
    let next = new_ca()?;

    c.apply(&bundle(&first.pem()))?;
    c.apply(&pod())?;
    c.wait("the pod reports that it waits for its certificate", WAIT_TIMEOUT, || {
        Ok(c.k("get events --field-selector=involvedObject.name=certified")?.contains("is still pending"))
    })?;

    let list: Value = serde_json::from_str(&c.k(&format!("get {REQUEST} -ojson"))?)?;
    ensure!(list["items"].as_array().is_some_and(|items| items.len() == 1), "expected exactly one request: {list}");
    let mut request = list["items"][0].clone();
    request["status"] = issued_status(&request, &first)?;
    c.kubectl_with(&["replace", "--subresource=status", "-f", "-"], &request.to_string())?.ok()?;
    c.k("wait --for=condition=Ready pod/certified --timeout=60s")?;

    let file = |name: &str| c.k(&format!("exec certified -- cat /tls/{name}"));
    ensure!(file("chain")? == request["status"]["certificateChain"], "unexpected certificate: {}", file("chain")?);

    let key = KeyPair::from_pem(&file("key")?)?;
    let stub = request["spec"]["stubPKCS10Request"].as_str();
    let stub = STANDARD.decode(stub.unwrap_or_default())?;
    let public = key.public_key_raw();
    ensure!(
        stub.windows(public.len()).any(|window| window == public),
        "the pod's key does not match the certified one"
    );

    ensure!(file("roots")? == first.pem(), "unexpected trust anchors: {}", file("roots")?);
    c.apply(&bundle(&next.pem()))?;
    c.wait("the pod has the new trust anchors", WAIT_TIMEOUT, || Ok(file("roots")? == next.pem()))?;

    c.k("delete pod/certified clustertrustbundle/example.com:pods:roots --timeout=60s")?;
    c.wait("the request is deleted with its pod", WAIT_TIMEOUT, || {
        Ok(c.k(&format!("get {REQUEST} -oname"))?.is_empty())
    })
    .map(drop)
}
