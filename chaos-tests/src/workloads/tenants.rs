//! Creates, uses and deletes one tenant after the other, in endurance runs. No name is used again.
//!
//! With the token of its service account, a tenant deploys a pod that writes a page to a replicated claim, and serves it
//! through an Ingress. Whatever the hosts keep of a tenant or of a deleted volume shows as growth.

use super::http::fetch_page_of;
use super::{Context, Workload, external};
use crate::checks::endurance::EnduranceRecord;
use crate::lab::{ApiResult, MasterClients};
use crate::record::Stream;
use crate::steps::tenants::manifests::{
    WEB_PORT, annotated, claim, ingress, labeled, main_container, script_pod, workload,
};
use anyhow::{Context as _, Result, bail, ensure};
use async_trait::async_trait;
use http::Method;
use parking_lot::Mutex;
use raftsman_api::replicated::CLASS;
use raftsman_api::tenant;
use raftsman_backup::volumes::BACKUP_ANNOTATION;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Of each object in a tenant's namespace.
const NAME: &str = "shop";
const NAMESPACES_PATH: &str = "/api/v1/namespaces";
/// The pause between two tenants, each of which costs a file system and three copies.
const CYCLE_INTERVAL: Duration = Duration::from_secs(45);

pub(crate) struct Tenants {
    pub(crate) record: Arc<Mutex<EnduranceRecord>>,
}

fn named(name: &str, mut object: Value) -> Value {
    object["metadata"]["name"] = json!(name);
    object
}

fn service() -> Value {
    json!({ "spec": { "selector": { "app": NAME }, "ports": [{ "port": WEB_PORT }] } })
}

fn deployment() -> Value {
    let script = format!("echo open | dd of=/www/index.html conv=fsync && exec httpd -f -p {WEB_PORT} -h /www");
    let mut pod = script_pod(NAME, &script, &json!({}));

    // With a grace period, the namespace lasts until the pod has stopped.
    pod["spec"]["terminationGracePeriodSeconds"] = json!(1);
    pod["spec"]["volumes"] = json!([{ "name": NAME, "persistentVolumeClaim": { "claimName": NAME } }]);
    main_container(&mut pod)["volumeMounts"] = json!([{ "name": NAME, "mountPath": "/www" }]);

    workload(&pod)
}

/// Returns the new object, or the error that says that an earlier attempt has created it.
async fn create(c: &Context, api: &MasterClients, path: &str, object: &Value) -> Result<Value> {
    let attempt = || async move {
        match api.request_any(Method::POST, path, Some(object)).await {
            ApiResult::Response(200..=299, body) => Ok(body),
            ApiResult::Response(409, body) if body["reason"] == "AlreadyExists" => Ok(body),
            other => bail!("{}", other.describe()),
        }
    };

    c.retry(&format!("POST {path}"), attempt).await
}

/// The administrator's part. Returns clients with the tenant's credentials.
async fn create_tenant(c: &Context, namespace: &str) -> Result<MasterClients> {
    // A backup would keep a copy of each deleted claim.
    let object = annotated(labeled(json!({}), json!({ tenant::LABEL: "true" })), json!({ BACKUP_ANNOTATION: "false" }));
    create(c, &c.api, NAMESPACES_PATH, &named(namespace, object)).await?;

    let binding = json!({
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit" },
        "subjects": [{ "kind": "ServiceAccount", "namespace": namespace, "name": "default" }],
    });
    let bindings = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings");
    create(c, &c.api, &bindings, &named(NAME, binding)).await?;

    let request = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {} });
    let tokens = format!("{NAMESPACES_PATH}/{namespace}/serviceaccounts/default/token");
    let response = create(c, &c.api, &tokens, &request).await?;
    let token = response["status"]["token"].as_str().context("the response has no token")?;

    MasterClients::open_with_token(&c.cluster, token.to_owned()).await
}

async fn serve_page(c: &Context, api: &MasterClients, namespace: &str) -> Result<()> {
    let host = format!("{namespace}.test");
    let objects = [
        (format!("{NAMESPACES_PATH}/{namespace}/persistentvolumeclaims"), claim(Some(CLASS), "16Mi")),
        (format!("/apis/apps/v1/namespaces/{namespace}/deployments"), deployment()),
        (format!("{NAMESPACES_PATH}/{namespace}/services"), service()),
        (format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses"), ingress(&host, &["/"], NAME)),
    ];
    for (path, object) in objects {
        create(c, api, &path, &named(NAME, object)).await?;
    }

    c.retry("request the page", || request_page(c, &host)).await
}

async fn request_page(c: &Context, host: &str) -> Result<()> {
    let gateway = external::address(c, Stream::Ingress).await?;

    fetch_page_of(host, &gateway).await
}

/// Whether a dry run of a Service with an external IP is refused. The tenant's role permits it, so any other refusal,
/// as by a master that has yet to see the role, is an error.
async fn is_external_ip_refused(api: &MasterClients, namespace: &str) -> Result<bool> {
    let mut object = named("external", service());
    object["spec"]["externalIPs"] = json!(["192.0.2.1"]);

    let path = format!("{NAMESPACES_PATH}/{namespace}/services?dryRun=All");
    let response = api.request_any(Method::POST, &path, Some(&object)).await;
    match &response {
        ApiResult::Response(200..=299, _) => Ok(false),
        ApiResult::Response(403, _) if response.describe().contains("a tenant may not claim") => Ok(true),
        _ => bail!("{}", response.describe()),
    }
}

/// Fails until the namespace is gone.
async fn delete_tenant(c: &Context, namespace: &str) -> Result<()> {
    match c.api.request_any(Method::DELETE, &format!("{NAMESPACES_PATH}/{namespace}"), None).await {
        ApiResult::Response(404, _) => Ok(()),
        ApiResult::Response(200..=299, object) => bail!("it still exists: {}", object["status"]),
        other => bail!("{}", other.describe()),
    }
}

/// What a failed cycle leaves behind is deleted after the round.
async fn cycle(c: &Context, namespace: &str) -> Result<()> {
    let api = create_tenant(c, namespace).await?;
    serve_page(c, &api, namespace).await?;

    let is_refused = c.retry("ask for an external IP", || is_external_ip_refused(&api, namespace)).await?;
    ensure!(is_refused, "its Service with an external IP was admitted");

    c.retry("delete the namespace", || delete_tenant(c, namespace)).await
}

#[async_trait]
impl Workload for Tenants {
    fn name(&self) -> &'static str {
        "tenants"
    }

    async fn prepare(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        while !c.is_stopped() {
            // The uptime distinguishes the rounds.
            let namespace = format!("tenant-{}-{}", c.uptime().as_secs(), c.now().as_secs());
            let outcome = cycle(c, &namespace).await.with_context(|| namespace.clone());

            self.record.lock().tenants.push(outcome);
            c.pause(CYCLE_INTERVAL).await;
        }

        Ok(())
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}
