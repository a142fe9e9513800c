//! End-to-end steps for the workload controllers and garbage collection.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::concurrent::run_concurrently;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// create, scale, set image, rollout status, history, undo.
pub fn deployment(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.kubectl(&[
        "create",
        "deployment",
        "web",
        &format!("--image={BUSYBOX}"),
        "--replicas=3",
        "--",
        "sh",
        "-c",
        "trap exit TERM; while true; do sleep 0.1; done",
    ])?
    .ok()?;
    c.k("rollout status deployment/web --timeout=60s")?;

    c.k("set env deployment/web COLOUR=green")?;
    c.k("rollout status deployment/web --timeout=60s")?;
    ensure!(pod_env(c, "app=web")?.contains("COLOUR=green"), "the new template");
    ensure!(
        c.k("rollout history deployment/web")?.lines().filter(|l| l.starts_with(['1', '2'])).count() == 2,
        "two revisions"
    );

    c.k("rollout undo deployment/web")?;
    c.k("rollout status deployment/web --timeout=60s")?;
    ensure!(!pod_env(c, "app=web")?.contains("COLOUR"), "undo left the new template");

    pause_restart_and_undo(c)?;

    c.k("scale deployment/web --replicas=1")?;
    c.wait("one replica", WAIT_TIMEOUT, || Ok(c.k("get pods -l app=web -oname")?.lines().count() == 1))?;
    c.wait("the table", WAIT_TIMEOUT, || Ok(c.k("get deployment web -owide")?.contains("1/1")))?;

    c.k("delete deployment web --cascade=foreground --timeout=60s")?;
    ensure!(c.k("get rs,pods -l app=web -oname")?.is_empty(), "foreground deletion left dependents");
    Ok(())
}

/// The environment of a ready, non-terminating pod.
fn pod_env(c: &Cluster, selector: &str) -> Result<String> {
    let pod = c.ready_pods(selector)?.into_iter().next().context("no pod is ready")?;
    c.k(&format!("exec {pod} -- env"))
}

/// `rollout pause` holds changes back and `resume` rolls them out together; then `restart`, and `undo` to a given
/// revision.
fn pause_restart_and_undo(c: &Cluster) -> Result<()> {
    let pods = || -> Result<BTreeSet<String>> { Ok(c.ready_pods("app=web")?.into_iter().collect()) };
    let settled = || {
        c.k("rollout status deployment/web --timeout=90s")?;
        c.wait("three pods", WAIT_TIMEOUT, || Ok(pods()?.len() == 3))
    };

    settled()?;
    let before = pods()?;

    c.k("rollout pause deployment/web")?;
    c.k("set env deployment/web COLOUR=red")?;
    c.k("set env deployment/web SHAPE=round")?;
    let generation = c.field("deployment web", ".metadata.generation")?;
    c.wait("the paused deployment is observed", WAIT_TIMEOUT, || {
        Ok(c.field("deployment web", ".status.observedGeneration")? == generation)
    })?;

    let reason = c.field("deployment web", ".status.conditions[?(@.type=='Progressing')].reason")?;
    ensure!(reason == "DeploymentPaused", "a paused deployment reports {reason}");
    ensure!(pods()? == before, "a paused deployment replaced pods");
    c.kubectl(&["rollout", "undo", "deployment/web"])?.expect_failure("paused")?;

    c.k("rollout resume deployment/web")?;
    settled()?;
    let env = pod_env(c, "app=web")?;
    ensure!(env.contains("COLOUR=red") && env.contains("SHAPE=round"), "resume missed a change: {env}");
    ensure!(pods()?.is_disjoint(&before), "resume left a pod");

    let before = pods()?;
    c.k("rollout restart deployment/web")?;
    settled()?;
    ensure!(pods()?.is_disjoint(&before), "restart left a pod");

    let revision_of = |colour: &str| -> Result<String> {
        let path = format!(
            "-ojsonpath={{.items[?(@.spec.template.spec.containers[0].env[0].value=='{colour}')].metadata.annotations.deployment\\.kubernetes\\.io/revision}}"
        );
        c.kubectl(&["get", "rs", "-l", "app=web", &path])?.ok()
    };
    let green = revision_of("green")?;
    ensure!(green.parse::<u32>().is_ok(), "the revision of the green template: {green:?}");
    c.k(&format!("rollout undo deployment/web --to-revision={green}"))?;
    settled()?;
    let env = pod_env(c, "app=web")?;
    ensure!(env.contains("COLOUR=green") && !env.contains("SHAPE"), "undo --to-revision={green}: {env}");

    c.kubectl(&["rollout", "undo", "deployment/web", "--to-revision=99"])?.expect_failure("99").map(drop)
}

/// Replacement of deleted pods, adoption and release by label, and the three deletion propagation policies.
pub fn replicas(c: &Cluster, _: &mut Measurements) -> Result<()> {
    run_concurrently(c, &[replication_controller, cascading_deletion])
}

fn replication_controller(c: &Cluster) -> Result<()> {
    c.apply(&format!(
        r#"
apiVersion: v1
kind: ReplicationController
metadata: {{name: rc}}
spec:
  replicas: 2
  selector: {{app: rc}}
  template:
    metadata: {{labels: {{app: rc}}}}
    spec: {{terminationGracePeriodSeconds: 0, containers: [{{name: c, image: {BUSYBOX}, command: [sleep, "1000"]}}]}}
"#
    ))?;

    // Check the pods themselves too, since the status may be stale.
    let ready = || {
        c.wait("two replicas, and the status says so", WAIT_TIMEOUT, || {
            Ok(c.ready_pods("app=rc")?.len() == 2 && c.field("rc rc", ".status.readyReplicas")? == "2")
        })
    };
    ready()?;

    let first = c.k("get pods -l app=rc -oname")?.lines().next().unwrap_or_default().to_owned();
    c.k(&format!("delete {first} --wait=false"))?;
    c.wait("a replacement", WAIT_TIMEOUT, || Ok(!c.k("get pods -l app=rc -oname")?.contains(&first)))?;
    ready()?;

    let second = c.k("get pods -l app=rc -oname")?.lines().next().unwrap_or_default().to_owned();
    c.k(&format!("label {second} app=free --overwrite"))?;
    c.wait("release", WAIT_TIMEOUT, || Ok(c.field(&second, ".metadata.ownerReferences")?.is_empty()))?;
    ready()?;

    c.k("delete rc rc --cascade=orphan")?;
    c.wait("orphans", WAIT_TIMEOUT, || {
        Ok(c.kubectl(&["get", "rc", "rc"])?.code != 0
            && c.k("get pods -l app=rc -ojsonpath={.items[*].metadata.ownerReferences}")?.is_empty())
    })?;
    ensure!(c.k("get pods -l app=rc -oname")?.lines().count() == 2, "orphans were deleted");

    c.k("delete pods -l app=rc --timeout=60s")?;
    c.k(&format!("delete {second} --timeout=60s")).map(drop)
}

/// Deletes a Deployment with `--cascade=orphan` (its ReplicaSet and pods stay, and the next Deployment of that name
/// adopts them), then with `--cascade=background` (the command returns, and they are deleted afterwards).
fn cascading_deletion(c: &Cluster) -> Result<()> {
    let manifest = format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: heir}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: heir}}}}
  template:
    metadata: {{labels: {{app: heir}}}}
    spec: {{terminationGracePeriodSeconds: 0, containers: [{{name: c, image: {BUSYBOX}, command: [sleep, "1000"]}}]}}
"#
    );
    let dependents = || c.k("get rs,pods -l app=heir -ojsonpath={.items[*].metadata.uid}");
    let owner = || c.k("get rs -l app=heir -ojsonpath={.items[*].metadata.ownerReferences[*].uid}");

    c.apply(&manifest)?;
    c.k("rollout status deployment/heir --timeout=60s")?;
    let before = dependents()?;

    c.k("delete deployment heir --cascade=orphan --timeout=60s")?;
    c.wait("the ReplicaSet is orphaned", WAIT_TIMEOUT, || Ok(owner()?.is_empty()))?;
    ensure!(dependents()? == before, "an orphan was deleted or replaced");

    c.apply(&manifest)?;
    let uid = c.field("deployment heir", ".metadata.uid")?;
    c.wait("the new Deployment adopts the ReplicaSet", WAIT_TIMEOUT, || Ok(owner()? == uid))?;
    c.k("rollout status deployment/heir --timeout=60s")?;
    ensure!(dependents()? == before, "adopted objects were replaced");

    c.k("delete deployment heir --cascade=background --timeout=60s")?;
    c.wait("background deletion", WAIT_TIMEOUT, || Ok(dependents()?.is_empty())).map(drop)
}
