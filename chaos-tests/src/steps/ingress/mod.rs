//! The built-in proxy, deployed from its own manifest: an Ingress with TLS and an HTTPRoute in front of pods that are
//! killed.

mod nginx;

use crate::cluster::Cluster;
use crate::lab::run;
use crate::measurements::Measurements;
use crate::steps::{BUSYBOX, gateway_api};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const HOST: &str = "shop.example.com";
const ROUTE_HOST: &str = "route.example.com";
const REPLICAS: usize = 3;
/// Number of concurrent clients while pods are killed.
const CLIENTS: usize = 4;

fn manifest(certificate: &rcgen::CertifiedKey<rcgen::KeyPair>) -> String {
    let indented = |pem: String| pem.lines().map(|line| format!("    {line}\n")).collect::<String>();
    let chain = indented(certificate.cert.pem());
    let key = indented(certificate.signing_key.serialize_pem());

    format!(
        r#"
apiVersion: v1
kind: Secret
metadata: {{name: shop}}
type: kubernetes.io/tls
stringData:
  tls.crt: |
{chain}  tls.key: |
{key}---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: shop}}
spec:
  replicas: {REPLICAS}
  selector: {{matchLabels: {{app: shop}}}}
  template:
    metadata: {{labels: {{app: shop}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: {BUSYBOX}
        command: [sh, -c, "mkdir -p /tmp/www/route; echo shop | tee /tmp/www/index.html > /tmp/www/route/index.html; exec httpd -f -p 8080 -h /tmp/www"]
        readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1, timeoutSeconds: 10}}
---
apiVersion: v1
kind: Service
metadata: {{name: shop}}
spec: {{selector: {{app: shop}}, ports: [{{name: http, port: 80, targetPort: 8080}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: shop}}
spec:
  ingressClassName: raftsman
  tls: [{{hosts: [{HOST}], secretName: shop}}]
  rules:
  - host: {HOST}
    http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: shop, port: {{name: http}}}}}}}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: admin, annotations: {{nginx.ingress.kubernetes.io/enable-modsecurity: "true"}}}}
spec:
  rules:
  - host: {HOST}
    http: {{paths: [{{path: /admin, pathType: Prefix, backend: {{service: {{name: shop, port: {{name: http}}}}}}}}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: shop}}
spec: {{gatewayClassName: raftsman, listeners: [{{name: http, port: 80, protocol: HTTP}}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: shop}}
spec:
  parentRefs: [{{name: shop}}]
  hostnames: [{ROUTE_HOST}]
  rules: [{{matches: [{{path: {{type: PathPrefix, value: /route}}}}], backendRefs: [{{name: shop, port: 80}}]}}]
"#
    )
}

/// Fetches `url` with the test's host names resolved to `address`.
fn fetch(address: &str, ca_file: &Path, url: &str) -> Result<String> {
    let resolve = |host: &str, port: u16| format!("{host}:{port}:{address}");
    let output = Command::new("curl")
        .args(["-sS", "--fail", "--max-time", "10", "--resolve", &resolve(HOST, 443)])
        .args(["--resolve", &resolve(ROUTE_HOST, 80)])
        .arg("--cacert")
        .arg(ca_file)
        .arg(url)
        .output()?;
    ensure!(output.status.success(), "{url}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Waits until every gateway pod serves all `urls`. Each pod has its own watches, so a response through the Service
/// shows only what one of them has seen.
fn wait_for_each_gateway(c: &Cluster, ca_file: &Path, urls: &[&str]) -> Result<()> {
    let ca_file = ca_file.display().to_string();
    for node in c.nodes() {
        let namespace = format!("--net=/run/netns/{}-{node}", c.name);
        let selectors = format!("-lapp=gateway --field-selector=spec.nodeName={node}");
        let ip = c.k(&format!("get pods -nraftsman-gateway {selectors} -ojsonpath={{.items[0].status.podIP}}"))?;

        let https = format!("{HOST}:443:{ip}:8443");
        let http = format!("{ROUTE_HOST}:80:{ip}:8080");
        let mut curl: Vec<&str> = vec![&namespace, "curl", "-sS", "--fail", "--max-time", "10"];
        curl.extend(["--cacert", ca_file.as_str(), "--connect-to", https.as_str(), "--connect-to", http.as_str()]);

        for url in urls {
            let args: Vec<&str> = curl.iter().copied().chain([*url]).collect();
            c.wait(&format!("the gateway on {node} serves {url}"), TIMEOUT, || run("nsenter", &args).map(|_| true))?;
        }
    }

    Ok(())
}

/// No request fails while backend pods are killed.
pub fn serves_during_pod_kills(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let objects = c.raftsman("gateway --manifest --nginx-class")?.ok()?;
    c.apply(&objects)?;
    c.k("rollout status daemonset/gateway -nraftsman-gateway --timeout=90s")?;
    c.wait("the GatewayClass exists", TIMEOUT, || Ok(c.kubectl(&["get", "gatewayclass/raftsman"])?.ok().is_ok()))?;

    let certificate = rcgen::generate_simple_self_signed(vec![HOST.to_owned()])?;
    let ca_file = tempfile::NamedTempFile::new()?;
    std::fs::write(ca_file.path(), certificate.cert.pem())?;
    c.apply(&manifest(&certificate))?;
    c.k("rollout status deployment/shop --timeout=60s")?;

    let path = ".status.loadBalancer.ingress[*].ip";
    c.wait("the Ingress has an address", TIMEOUT, || Ok(!c.field("ingress shop", path)?.is_empty()))?;
    let address = c.field("ingress shop", path)?;

    let url = format!("https://{HOST}/");
    let route_url = format!("http://{ROUTE_HOST}/route/");
    wait_for_each_gateway(c, ca_file.path(), &[url.as_str(), route_url.as_str()])?;
    c.wait("the Ingress responds", TIMEOUT, || Ok(fetch(&address, ca_file.path(), &url).is_ok()))?;
    let route_body = fetch(&address, ca_file.path(), &route_url)?;
    ensure!(route_body == "shop", "the HTTPRoute returned {route_body:?}");

    c.k("wait --for=condition=Programmed gateway/shop --timeout=30s")?;
    c.wait("an Event reports why the restricted Ingress is not served", TIMEOUT, || {
        Ok(c.k("get events --field-selector reason=AccessControlUnsupported")?.contains("enable-modsecurity"))
    })?;

    nginx::check_annotations(c, &address, ca_file.path())?;
    gateway_api::check_own_address(c)?;

    let stop = Arc::<AtomicBool>::default();
    let requests = Arc::<AtomicUsize>::default();
    let failed: Arc<Mutex<Vec<String>>> = Arc::default();
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let stop = Arc::clone(&stop);
            let requests = Arc::clone(&requests);
            let failed = Arc::clone(&failed);
            let address = address.clone();
            let ca_file = ca_file.path().to_owned();
            let url = url.clone();
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    if let Err(error) = fetch(&address, &ca_file, &url) {
                        failed.lock().push(format!("{error:#}"));
                    }
                    requests.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();

    let killed = (0..3).try_for_each(|_| {
        let pod = c.ready_pods("app=shop")?.into_iter().next().context("no pod is ready")?;
        c.k(&format!("delete {pod} --force --grace-period=0"))?;
        // The Deployment's status may still count the deleted pod, so check the pods themselves.
        c.wait("the killed pod is replaced", TIMEOUT, || Ok(c.ready_pods("app=shop")?.len() == REPLICAS)).map(drop)
    });

    stop.store(true, Ordering::Relaxed);
    for client in clients {
        client.join().map_err(|_| anyhow::anyhow!("a client thread panicked"))?;
    }
    killed?;

    let requests = requests.load(Ordering::Relaxed);
    let failed = failed.lock();
    ensure!(failed.is_empty(), "{} of {requests} requests failed, the first: {}", failed.len(), failed.join("\n"));
    ensure!(requests > CLIENTS, "too few requests were sent");

    c.k("delete httproute/shop gateway/shop ingress/shop ingress/admin service/shop deployment/shop secret/shop --timeout=60s")?;
    c.kubectl_with(&["delete", "--timeout=60s", "-f", "-"], &objects)?.ok().map(drop)
}
