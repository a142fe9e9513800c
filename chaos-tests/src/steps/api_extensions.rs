//! API extension mechanisms: CRDs, admission webhooks and aggregated APIs.

use crate::cluster::Cluster;
use crate::lab::HttpsServer;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use http::{HeaderMap, Uri};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

const CRD: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: apislas.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: apislas, kind: ApiSla, shortNames: [sla]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [percent]
            properties:
              percent: {type: number, description: percentage of requests that succeed}
              latencyMs: {type: integer, default: 100}
            x-kubernetes-validations:
            - {rule: self.percent <= 100.0, message: percent must be at most 100}
    additionalPrinterColumns:
    - {name: Percent, type: number, jsonPath: .spec.percent}
"#;

fn sla(name: &str, percent: f64) -> String {
    json!({
        "apiVersion": "example.com/v1", "kind": "ApiSla", "metadata": {"name": name}, "spec": {"percent": percent},
    })
    .to_string()
}

/// A CRD with a schema is served by every master, and deleting it removes its objects.
pub fn custom_resources(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(CRD)?;
    c.k("wait --for=condition=Established crd/apislas.example.com --timeout=30s")?;
    for master in c.masters() {
        c.wait(&format!("{master} serves the kind"), TIMEOUT, || {
            Ok(c.kubectl_at(master, &["get", "sla"])?.ok().is_ok())
        })?;
    }

    c.apply(&sla("web", 99.5))?;
    let table = c.k("get sla web")?;
    ensure!(table.contains("PERCENT") && table.contains("99.5"), "{table}");
    ensure!(c.k("get sla web -ojsonpath={.spec.latencyMs}")? == "100", "no default");

    c.kubectl_with(&["apply", "-f", "-"], &sla("more", 101.0))?.expect_failure("percent must be at most 100")?;
    let explained = c.k("explain apisla.spec.percent")?;
    ensure!(explained.contains("percentage of requests"), "{explained}");

    c.k("delete crd apislas.example.com --timeout=30s")?;
    c.kubectl(&["get", "sla"])?.expect_failure("the server ").map(drop)
}

/// Rejects objects named `no` and patches the rest.
fn admission_handler(_: &Uri, _: &HeaderMap, body: Value) -> (u16, Value) {
    let request = &body["request"];
    let mut response = json!({ "uid": request["uid"], "allowed": request["name"] != "no" });
    if request["name"] == "no" {
        response["status"] = json!({ "message": "not by this name" });
    } else {
        // [{"op":"add","path":"/data","value":{"seen":"yes"}}]
        response["patchType"] = "JSONPatch".into();
        response["patch"] = "W3sib3AiOiJhZGQiLCJwYXRoIjoiL2RhdGEiLCJ2YWx1ZSI6eyJzZWVuIjoieWVzIn19XQ==".into();
    }
    (200, json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response }))
}

fn ca_bundle(server: &HttpsServer) -> Value {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(&server.certificate).into()
}

/// A webhook mutates and rejects through every master, and is no longer called once its configuration is deleted.
pub fn webhooks(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let server = HttpsServer::start(c, &[], admission_handler)?;
    let url = format!("https://{}:{}/", server.ip, server.port);
    let hook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": { "name": "names" },
        "webhooks": [{
            "name": "names.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": { "url": url, "caBundle": ca_bundle(&server) },
            "rules": [{ "operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"] }],
            "objectSelector": { "matchLabels": { "reviewed": "yes" } },
        }],
    });
    c.apply(&hook.to_string())?;

    let config_map = |name: &str| {
        let metadata = json!({ "name": name, "labels": { "reviewed": "yes" } });
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata }).to_string()
    };
    for master in c.masters() {
        c.wait(&format!("{master} calls the webhook"), TIMEOUT, || {
            let context = c.context(master);
            let created =
                c.kubectl_with(&["--context", &context, "create", "-f", "-"], &config_map(master))?.ok().is_ok();
            let mutated = created && c.field(&format!("cm {master}"), ".data.seen")? == "yes";
            if !mutated {
                c.kubectl(&["delete", "cm", master, "--ignore-not-found"])?;
            }
            Ok(mutated)
        })?;
    }

    c.kubectl_with(&["create", "-f", "-"], &config_map("no"))?.expect_failure("not by this name")?;

    drop(server);
    c.kubectl_with(&["create", "-f", "-"], &config_map("alone"))?.expect_failure("failed calling webhook")?;

    c.k("delete mutatingwebhookconfiguration names")?;
    c.apply(&config_map("alone"))?;
    c.k("delete cm -l reviewed=yes").map(drop)
}

/// Serves one resource, whose objects contain the name of the requesting user.
fn aggregated_api_handler(uri: &Uri, headers: &HeaderMap, _: Value) -> (u16, Value) {
    let user = headers.get("x-remote-user").and_then(|user| user.to_str().ok()).unwrap_or_default();
    let askers = "/apis/lab.example.com/v1/askers";

    match uri.path() {
        "/apis/lab.example.com/v1" => (
            200,
            json!({
                "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "lab.example.com/v1",
                "resources": [{
                    "name": "askers", "singularName": "asker", "namespaced": false, "kind": "Asker", "verbs": ["get", "list"],
                }],
            }),
        ),
        path if path == askers || path.strip_prefix(askers).is_some_and(|name| name == "/me") => {
            let item = json!({ "apiVersion": "lab.example.com/v1", "kind": "Asker", "metadata": { "name": "me" }, "user": user });
            let list =
                json!({ "apiVersion": "lab.example.com/v1", "kind": "AskerList", "metadata": {}, "items": [item] });
            (200, if path == askers { list } else { item })
        }
        _ => (
            404,
            json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404 }),
        ),
    }
}

/// An APIService backed by a server outside the cluster is served, and that server receives the user's identity.
pub fn aggregated_api(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let server = HttpsServer::start(c, &["lab.default.svc"], aggregated_api_handler)?;

    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "lab" },
        "spec": { "ports": [{ "port": 443, "targetPort": server.port }] },
    });
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": { "name": "lab-1", "labels": { "kubernetes.io/service-name": "lab" } },
        "ports": [{ "port": server.port }], "endpoints": [{ "addresses": [server.ip.to_string()] }],
    });
    let api = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": { "name": "v1.lab.example.com" },
        "spec": {
            "group": "lab.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10,
            "service": { "name": "lab", "namespace": "default" }, "caBundle": ca_bundle(&server),
        },
    });
    let all = json!({ "apiVersion": "v1", "kind": "List", "items": [service, slice, api] });
    c.apply(&all.to_string())?;
    c.k("wait --for=condition=Available apiservice/v1.lab.example.com --timeout=30s")?;

    for master in c.masters() {
        let user = c.wait_for(&format!("{master} serves the aggregated group"), TIMEOUT, || {
            c.kubectl_at(master, &["get", "askers", "me", "-ojsonpath={.user}"])?.ok()
        })?;
        ensure!(
            !user.is_empty() && !user.starts_with("raftsman:master"),
            "the aggregated server saw the user {user:?}"
        );
    }

    drop(server);
    c.k("wait --for=condition=Available=False apiservice/v1.lab.example.com --timeout=30s")?;
    c.kubectl(&["get", "--raw", "/apis/lab.example.com/v1/askers"])?.expect_failure("error trying to reach")?;

    c.k("delete apiservice/v1.lab.example.com service/lab endpointslice/lab-1").map(drop)
}
