//! Dynamic Resource Allocation: devices are allocated by the scheduler, prepared by their driver, visible in the
//! container, and reused.

use super::BUSYBOX;
use super::dra_driver::{DEVICE_NODE, DRIVER_NAME, DraDriver};
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Three cards on one node, of which two are large enough.
fn device_manifests() -> String {
    format!(
        r#"
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {{name: cards}}
spec:
  driver: {DRIVER_NAME}
  nodeName: n2
  pool: {{name: n2, generation: 1, resourceSliceCount: 1}}
  devices:
  - {{name: small, capacity: {{memory: {{value: 1Gi}}}}}}
  - {{name: left, capacity: {{memory: {{value: 8Gi}}}}}}
  - {{name: right, capacity: {{memory: {{value: 8Gi}}}}}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {{name: cards}}
spec: {{selectors: [{{cel: {{expression: "device.driver == '{DRIVER_NAME}'"}}}}]}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {{name: cards}}
spec:
  spec:
    devices:
      requests:
      - name: card
        exactly:
          deviceClassName: cards
          selectors: [{{cel: {{expression: "device.capacity['{DRIVER_NAME}'].memory.isGreaterThan(quantity('4Gi'))"}}}}]
"#
    )
}

/// A pod whose first container claims a card. Each container exits when `/done` exists.
fn consumer_pod(name: &str) -> String {
    let command = r#"[sh, -c, "until [ -e /done ]; do sleep 0.2; done"]"#;
    format!(
        r#"
---
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: cards}}}}
spec:
  terminationGracePeriodSeconds: 1
  restartPolicy: Never
  resourceClaims: [{{name: card, resourceClaimTemplateName: cards}}]
  containers:
  - {{name: with, image: "{BUSYBOX}", command: {command}, resources: {{claims: [{{name: card}}]}}}}
  - {{name: without, image: "{BUSYBOX}", command: {command}}}
"#
    )
}

/// Three pods compete for two cards: the third gets the card of the pod that finishes.
pub fn claims(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let sh =
        |pod: &str, container: &str, script: &str| c.kubectl(&["exec", pod, "-c", container, "--", "sh", "-c", script]);
    let wait_phase = |pod: &str, expected: &str| {
        c.wait(&format!("{pod} is {expected}"), TIMEOUT, || {
            Ok(c.field(&format!("pod {pod}"), ".status.phase")? == expected)
        })
    };
    let card = |pod: &str| -> Result<String> {
        wait_phase(pod, "Running")?;
        Ok(sh(pod, "with", "echo $CARD")?.ok()?.trim().to_owned())
    };

    let driver = DraDriver::start(c, "n2")?;
    let output = c.kubectl_with(
        &["apply", "-f", "-"],
        &[device_manifests(), consumer_pod("first"), consumer_pod("second")].concat(),
    )?;
    ensure!(output.code == 0 && output.stderr.is_empty(), "{}", output.stderr);

    let cards = [card("first")?, card("second")?];
    ensure!(cards == ["left", "right"] || cards == ["right", "left"], "unexpected cards allocated: {cards:?}");
    let manual = sh("first", "with", "test -c /dev/cards/0 && true < /dev/cards/0 && cat /manual")?.ok()?;
    ensure!(manual == "handle with care", "{manual}");
    sh("first", "with", "echo more >> /manual")?.expect_failure("Read-only")?;
    sh("first", "without", r#"[ -z "$CARD" ] && [ ! -e /dev/cards ] && [ ! -e /manual ]"#)?.ok()?;

    let rdev = std::fs::metadata(DEVICE_NODE)?.rdev();
    let major = nix::sys::stat::major(rdev);
    let minor = nix::sys::stat::minor(rdev);
    sh("first", "without", &format!("mknod /dev/own c {major} {minor} && true < /dev/own"))?
        .expect_failure("not permitted")?;

    c.apply(&consumer_pod("third"))?;
    c.wait("the third pod reports why it is pending", TIMEOUT, || {
        Ok(c.field("pod third", ".status.conditions[0].message")?.contains("cannot allocate all claims"))
    })?;

    // Restart the agent, so that the card is unprepared by a different process than prepared it.
    c.kill_process("n2")?;
    c.host("start", "n2")?;
    for container in ["without", "with"] {
        c.wait("the container is signalled to exit", TIMEOUT, || {
            sh("first", container, "(sleep 0.3; touch /done) >/dev/null 2>&1 &")?.ok().map(|_| true)
        })?;
    }
    wait_phase("first", "Succeeded")?;

    let released_card = &cards[0];
    ensure!(card("third")? == *released_card, "the third pod did not get card {released_card}");
    let calls = driver.calls();
    ensure!(
        calls.get(2..) == Some(&[format!("-{released_card}"), format!("+{released_card}")]),
        "unexpected driver calls: {calls:?}"
    );

    c.k("delete pod -l app=cards --timeout=60s")?;
    ensure!(driver.calls().len() == 6, "not all claims were unprepared: {:?}", driver.calls());
    c.wait("the claims are deleted with their pods", TIMEOUT, || Ok(c.k("get resourceclaims -oname")?.is_empty()))?;
    c.k("delete resourceslice/cards deviceclass/cards resourceclaimtemplate/cards --ignore-not-found").map(drop)
}
