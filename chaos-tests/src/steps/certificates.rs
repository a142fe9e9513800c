//! A pod's own certificate and whom it trusts, with this test as the signer.

use crate::cluster::Cluster;
use crate::figures::Figures;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use rcgen::{BasicConstraints, CertificateParams, CertificateSigningRequestParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};

const PATIENCE: Duration = Duration::from_secs(60);
const SIGNER: &str = "example.com/pods";
const REQUEST: &str = "podcertificaterequests --field-selector=spec.podName=certified";

fn authority() -> Result<CertifiedIssuer<'static, KeyPair>> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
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

/// The status that issues what a request asks for, for an hour from now.
fn issued(request: &Value, authority: &CertifiedIssuer<'_, KeyPair>) -> Result<Value> {
    let stub = STANDARD.decode(request["spec"]["stubPKCS10Request"].as_str().context("no stub")?)?;
    let mut asked = CertificateSigningRequestParams::from_der(&stub.into())?;
    let now = Timestamp::now().as_second();
    let after = |seconds: u64| UNIX_EPOCH + Duration::from_secs(now.unsigned_abs() + seconds);
    (asked.params.not_before, asked.params.not_after) = (after(0).into(), after(3600).into());
    let [begin, refresh, end] =
        [0, 1800, 3600].map(|seconds| Timestamp::try_from(after(seconds)).map(|at| at.to_string()));
    let begin = begin?;
    Ok(json!({
        "conditions": [{"type": "Issued", "status": "True", "reason": "Known", "message": "", "lastTransitionTime": begin}],
        "certificateChain": asked.signed_by(authority)?.pem(),
        "notBefore": begin, "beginRefreshAt": refresh?, "notAfter": end?,
    }))
}

/// The pod waits for its signer, starts with a key and that key's certificate, and sees its anchors change.
pub fn of_a_pod(c: &Cluster, _: &mut Figures) -> Result<()> {
    let (first, next) = (authority()?, authority()?);
    c.apply(&bundle(&first.pem()))?;
    c.apply(&pod())?;
    c.wait("the pod says what it waits for", PATIENCE, || {
        Ok(c.k("get events --field-selector=involvedObject.name=certified")?.contains("has no answer yet"))
    })?;
    let list: Value = serde_json::from_str(&c.k(&format!("get {REQUEST} -ojson"))?)?;
    ensure!(list["items"].as_array().is_some_and(|all| all.len() == 1), "not one request: {list}");
    let mut request = list["items"][0].clone();
    request["status"] = issued(&request, &first)?;
    c.kubectl_with(&["replace", "--subresource=status", "-f", "-"], &request.to_string())?.ok()?;
    c.k("wait --for=condition=Ready pod/certified --timeout=60s")?;
    let file = |name: &str| c.k(&format!("exec certified -- cat /tls/{name}"));
    ensure!(file("chain")? == request["status"]["certificateChain"], "another certificate: {}", file("chain")?);
    let (key, stub) = (KeyPair::from_pem(&file("key")?)?, request["spec"]["stubPKCS10Request"].as_str());
    let stub = STANDARD.decode(stub.unwrap_or_default())?;
    let public = key.public_key_raw();
    ensure!(stub.windows(public.len()).any(|part| part == public), "the pod has another key than was certified");
    ensure!(file("roots")? == first.pem(), "other anchors: {}", file("roots")?);
    c.apply(&bundle(&next.pem()))?;
    c.wait("the pod has the next anchors", PATIENCE, || Ok(file("roots")? == next.pem()))?;
    c.k("delete pod/certified clustertrustbundle/example.com:pods:roots --timeout=60s")?;
    c.wait("the request goes with its pod", PATIENCE, || Ok(c.k(&format!("get {REQUEST} -oname"))?.is_empty()))
        .map(drop)
}
