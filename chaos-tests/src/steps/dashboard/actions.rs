//! The dashboard's buttons do what they show: Create, the replica count and Delete.

use super::TIMEOUT;
use crate::cluster::Cluster;
use crate::steps::BUSYBOX;
use crate::steps::browser::Browser;
use anyhow::{Result, ensure};
use serde_json::json;

const CRD: &str = r"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: notes.dashboard.example.com}
spec:
  group: dashboard.example.com
  scope: Namespaced
  names: {kind: Note, plural: notes}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

pub(super) fn check(c: &Cluster, browser: &Browser) -> Result<()> {
    create(c, browser)?;
    scale(c, browser)?;

    // Unless asked otherwise, the API orphans the pods of these two kinds.
    delete(c, browser, "replicationcontrollers", "replicated")?;
    delete(c, browser, "jobs.batch", "once")?;

    c.k("delete namespace/clicked crd/notes.dashboard.example.com --timeout=60s").map(drop)
}

/// Begins with a comment. Has flow-style metadata with another namespace than the page's, an API version that is not the
/// preferred one, and a kind that is newer than the page. No node takes the pods, so they cost nothing.
fn manifests() -> String {
    let pod = format!("nodeSelector: {{absent: label}}, containers: [{{name: c, image: {BUSYBOX}}}]");

    format!(
        r"# A comment
---
apiVersion: v1
kind: ReplicationController
metadata: {{name: replicated, namespace: clicked}}
spec: {{replicas: 1, template: {{metadata: {{labels: {{app: replicated}}}}, spec: {{{pod}}}}}}}
---
apiVersion: batch/v1
kind: Job
metadata: {{name: once, namespace: clicked}}
spec: {{template: {{metadata: {{labels: {{app: once}}}}, spec: {{restartPolicy: Never, {pod}}}}}}}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {{name: old, namespace: clicked}}
spec: {{maxReplicas: 2, scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: absent}}}}
---
apiVersion: dashboard.example.com/v1
kind: Note
metadata: {{name: late, namespace: clicked}}
"
    )
}

fn create(c: &Cluster, browser: &Browser) -> Result<()> {
    c.apply(CRD)?;
    c.k("wait --for=condition=Established crd/notes.dashboard.example.com --timeout=60s")?;

    browser.run("location.hash = '#/new'")?;
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "clicked" } });
    submit(browser, &namespace.to_string(), "Namespace clicked")?;
    browser.wait_for_text(".object h1", "clicked")?;

    browser.run("location.hash = '#/new'")?;
    submit(browser, &manifests(), "Note late in clicked")?;
    browser.wait_for_text(".review", "Created Note late")?;

    c.k("-n clicked get rc/replicated job/once hpa/old notes.dashboard.example.com/late").map(drop)
}

/// `last` is the title of the last object in `text`.
fn submit(browser: &Browser, text: &str, last: &str) -> Result<()> {
    browser.wait_for_text(".create .editor pre", "kind: Deployment")?;
    browser.paste("textarea", text)?;

    browser.wait_for_text(".verdict", &format!("Dry run succeeded: {last}"))?;
    browser.click(".draft button.main")
}

fn scale(c: &Cluster, browser: &Browser) -> Result<()> {
    browser.run("location.hash = '#/replicationcontrollers/clicked/replicated'")?;
    browser.wait_for_text(".scale output", "1")?;

    // In one script, so that no response arrives between the clicks.
    browser.run("for (const _ of [1, 2, 3]) document.querySelector('[aria-label=\"Scale up\"]').click()")?;
    browser.wait_for_text(".scale output", "4")?;

    c.wait("four pods exist", TIMEOUT, || Ok(count_pods(c, "replicated")? == 4)).map(drop)
}

fn delete(c: &Cluster, browser: &Browser, resource: &str, name: &str) -> Result<()> {
    c.wait(&format!("{name} has a pod"), TIMEOUT, || Ok(count_pods(c, name)? > 0))?;
    browser.run(&format!("location.hash = '#/{resource}/clicked/{name}'"))?;
    browser.wait_for_text(".object h1", name)?;

    browser.click(".actions > button.danger")?;
    browser.wait_for_text("dialog[open]", "Dependent resources are also deleted")?;
    browser.click("dialog button.danger")?;

    c.wait(&format!("the pods of {name} are deleted"), TIMEOUT, || Ok(count_pods(c, name)? == 0))?;
    let left = c.k(&format!("-n clicked get {resource} -oname"))?;
    ensure!(left.is_empty(), "Delete left {left}");

    // The page then goes to the list, which must not interrupt what follows.
    browser.wait_until_gone("h1", name)
}

fn count_pods(c: &Cluster, app: &str) -> Result<usize> {
    Ok(c.k(&format!("-n clicked get pods -l app={app} -oname"))?.lines().count())
}
