//! End-to-end steps for invalid input: errors name the document, the field and what was expected, and nothing invalid
//! is stored.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::concurrent::concurrently;
use crate::steps::output_watcher::OutputWatcher;
use crate::steps::registry::Registry;
use crate::steps::{IDLE_COMMAND, pod};
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};

/// JSONPath for a pod's phase and its container's waiting reason.
const REASON: &str = "{.status.phase} {.status.containerStatuses[0].state.waiting.reason}";

/// Invalid manifests, through kubectl and through the raftsman CLI.
pub fn manifests(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let deployment = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: bad}\nspec:\n";
    let template = "  template:\n    metadata: {labels: {a: b}}\n    spec: {containers: [{name: c, image: i}]}\n";
    let cases = [
        (
            "an unknown field",
            format!("{deployment}  replcas: 2\n  selector: {{matchLabels: {{a: b}}}}\n{template}"),
            "spec.replcas",
        ),
        (
            "a wrong type",
            format!("{deployment}  replicas: many\n  selector: {{matchLabels: {{a: b}}}}\n{template}"),
            "spec.replicas",
        ),
        ("no selector", format!("{deployment}{template}"), "spec.selector"),
        ("no DNS label", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: Bad_Name}\n".to_owned(), "metadata.name"),
    ];

    for (case, manifest, expected) in &cases {
        c.kubectl_with(&["create", "-f", "-"], manifest)?
            .expect_failure(expected)
            .with_context(|| format!("kubectl: {case}"))?;
        c.raftsman_with("apply -f -", manifest)?
            .expect_failure(expected)
            .with_context(|| format!("raftsman: {case}"))?;
    }

    let tab = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n\tname: tab\n";
    c.raftsman_with("apply -f -", tab)?.expect_failure("tab")?;
    c.kubectl_with(&["create", "-f", "-"], tab)?.expect_failure("cannot start any token")?;
    c.raftsman_with("apply -f -", "")?.expect_failure("no objects")?;
    c.kubectl_with(&["create", "-f", "-"], "")?.expect_failure("no objects")?;

    for (kind, name) in [("deployment", "bad"), ("configmap", "Bad_Name"), ("configmap", "tab")] {
        ensure!(c.kubectl(&["get", kind, name])?.code != 0, "an invalid document was stored: {name}");
    }

    // The invalid document is rejected and the valid one is stored, in either order.
    let good = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: good}\ndata: {k: v}\n";
    let bad = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: bad}\ndata: [1]\n";
    for (documents, position) in [([good, bad], "document 2"), ([bad, good], "document 1")] {
        let manifest = documents.join("---\n");
        let result = c.raftsman_with("apply -f -", &manifest)?;
        let output = format!("{}{}", result.stdout, result.stderr);
        result.expect_failure("data")?;
        ensure!(
            output.contains(position) && output.contains("good"),
            "the output does not identify the documents: {output}"
        );
        check_only_valid_stored(c, "raftsman apply")?;

        c.kubectl_with(&["create", "-f", "-"], &manifest)?.expect_failure("data")?;
        check_only_valid_stored(c, "kubectl create")?;
    }

    node_rejects_pod(c)
}

/// A pod that no node may run fails immediately, with the reason.
fn node_rejects_pod(c: &Cluster) -> Result<()> {
    let setting = r#""spec":{"securityContext":{"sysctls":[{"name":"kernel.panic","value":"1"}]},"#;
    c.apply(&pod("rejected", "true").replacen(r#""spec":{"#, setting, 1))?;
    c.k("wait --for=jsonpath={.status.phase}=Failed pod/rejected --timeout=20s")?;
    let output = c.k("get pod rejected")?;
    ensure!(output.contains("SysctlForbidden"), "{output}");
    c.k("delete pod rejected --timeout=30s").map(drop)
}

/// Checks that the valid document is stored and the invalid one is not, then cleans up.
fn check_only_valid_stored(c: &Cluster, client: &str) -> Result<()> {
    c.kubectl(&["get", "configmap", "bad"])?.expect_failure("NotFound").with_context(|| client.to_owned())?;
    ensure!(
        c.field("configmap good", ".data.k").with_context(|| client.to_owned())? == "v",
        "{client}: the valid document was not stored"
    );
    c.k("delete configmap good").map(drop)
}

/// A missing image gives ErrImagePull, then ImagePullBackOff, with an Event that names it. An image that the registry
/// has runs.
pub fn images(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let registry = Registry::start(c)?;
    registry.push("raftsman/pulled", "1")?;
    let absent_tag = format!("{}/raftsman/pulled:absent", registry.name());
    let missing = [("noimage", "127.0.0.1:5999/absent:1"), ("notag", absent_tag.as_str())];
    concurrently(missing, |(name, image)| check_missing_image(c, name, image))?;

    let start = Instant::now();
    let image = format!("{}/raftsman/pulled:1", registry.name());
    // Always pull, since the image may be left from an earlier run.
    let manifest = pod("pulled", &format!("cat /etc/pulled && echo by plain http; {IDLE_COMMAND}"))
        .replace("\"command\"", r#""imagePullPolicy":"Always","command""#);
    c.apply(&manifest.replace(crate::steps::BUSYBOX, &image))?;
    c.k("wait --for=condition=Ready pod/pulled --timeout=60s")?;
    measurements.add("an image pulled from a registry on this machine, and running", start.elapsed());

    c.wait("the pod's log", Duration::from_secs(20), || Ok(c.k("logs pulled")?.ends_with("by plain http\n")))?;
    c.wait("an Event of the pull", Duration::from_secs(20), || {
        let events = c.k("get events --field-selector involvedObject.name=pulled")?;
        ensure!(events.contains("Successfully pulled image"), "{events}");
        Ok(true)
    })?;

    c.k("delete pod pulled --timeout=30s").map(drop)
}

/// A pod with a private image reports the pull failure, and runs as soon as its imagePullSecret exists. A pod without
/// the secret still cannot use the image.
pub fn private_images(c: &Cluster, _measurements: &mut Measurements) -> Result<()> {
    let mut registry = Registry::start(c)?;
    registry.push("raftsman/private", "1")?;
    registry.require_auth(c)?;

    let image = format!("{}/raftsman/private:1", registry.name());
    let private = |name: &str| pod(name, "sleep 1000").replace(crate::steps::BUSYBOX, &image);
    let secret = r#""spec":{"imagePullSecrets":[{"name":"registry"}],"#;
    let node = c.k("get nodes -o jsonpath={.items[0].metadata.name}")?;
    let pin_to_node =
        |manifest: String| manifest.replacen(r#""spec":{"#, &format!(r#""spec":{{"nodeName":"{node}","#), 1);

    c.apply(&pin_to_node(private("private").replacen(r#""spec":{"#, secret, 1)))?;
    let wait_for_unauthorized = |name: &str| {
        c.wait("the registry rejects the pull", Duration::from_secs(60), || {
            let events = c.k(&format!("get events --field-selector involvedObject.name={name}"))?;
            ensure!(events.contains("401 Unauthorized") && events.contains("imagePullSecrets"), "{events}");
            Ok(true)
        })
    };
    wait_for_unauthorized("private")?;

    let server = format!("--docker-server={}", registry.name());
    c.k(&format!("create secret docker-registry registry {server} --docker-username=me --docker-password=secret"))?;
    c.k("wait --for=condition=Ready pod/private --timeout=60s")?;

    c.apply(&pin_to_node(private("no-secret")))?;
    wait_for_unauthorized("no-secret")?;

    c.k("delete pod private no-secret --timeout=30s")?;
    c.k("delete secret registry").map(drop)
}

/// Checks that a pod with a missing image reports the two waiting reasons in order, and the Events.
fn check_missing_image(c: &Cluster, name: &str, image: &str) -> Result<()> {
    // Create a pod first, so that the watch has certainly started.
    let watched = format!("{name}-watched");
    c.apply(&pod(&watched, IDLE_COMMAND))?;
    let watch = OutputWatcher::kubectl(c, "pods", &format!("{{.metadata.name}} {REASON}"))?;

    let start = Instant::now();
    c.apply(&pod(name, "true").replace(crate::steps::BUSYBOX, image))?;
    let reason = |reason: &'static str| {
        let line = format!("{name} Pending {reason}");
        move |actual: &str| actual == line
    };
    let first = watch.wait(c, "ErrImagePull", Duration::from_secs(60), start, reason("ErrImagePull"))?;
    watch.wait(c, "ImagePullBackOff", Duration::from_secs(60), first, reason("ImagePullBackOff"))?;

    c.wait("an Event that names the image", Duration::from_secs(20), || {
        let events = c.k(&format!("get events --field-selector involvedObject.name={name}"))?;
        ensure!(events.contains(image) && events.contains("Failed"), "{events}");
        Ok(true)
    })?;
    ensure!(c.k(&format!("describe pod {name}"))?.contains(image), "describe names no image");

    c.k(&format!("delete pod {name} {watched} --timeout=30s")).map(drop)
}
