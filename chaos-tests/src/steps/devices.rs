//! Devices that pods claim: given by the scheduler, prepared by their driver, seen by the container, and passed on.

use super::BUSYBOX;
use super::device_driver::{DRIVER, DeviceDriver, NODE};
use crate::cluster::Cluster;
use crate::figures::Figures;
use anyhow::{Result, ensure};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Three cards on one node, of which two are large enough.
fn offer() -> String {
    format!(
        r#"
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {{name: cards}}
spec:
  driver: {DRIVER}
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
spec: {{selectors: [{{cel: {{expression: "device.driver == '{DRIVER}'"}}}}]}}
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
          selectors: [{{cel: {{expression: "device.capacity['{DRIVER}'].memory.isGreaterThan(quantity('4Gi'))"}}}}]
"#
    )
}

/// Its first container has the card, and ends when the file `/done` is there.
fn user(name: &str) -> String {
    let waits = r#"[sh, -c, "until [ -e /done ]; do sleep 0.2; done"]"#;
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
  - {{name: with, image: "{BUSYBOX}", command: {waits}, resources: {{claims: [{{name: card}}]}}}}
  - {{name: without, image: "{BUSYBOX}", command: {waits}}}
"#
    )
}

/// Two cards, three pods: the third gets the card of the one that ends.
pub fn claims(c: &Cluster, _: &mut Figures) -> Result<()> {
    let sh =
        |pod: &str, container: &str, script: &str| c.kubectl(&["exec", pod, "-c", container, "--", "sh", "-c", script]);
    let phase = |pod: &str, wanted: &str| {
        c.wait(&format!("{pod} is {wanted}"), PATIENCE, || {
            Ok(c.field(&format!("pod {pod}"), ".status.phase")? == wanted)
        })
    };
    let card = |pod: &str| -> Result<String> {
        phase(pod, "Running")?;
        Ok(sh(pod, "with", "echo $CARD")?.ok()?.trim().to_owned())
    };
    let driver = DeviceDriver::start(c, "n2")?;
    let said = c.kubectl_with(&["apply", "-f", "-"], &[offer(), user("first"), user("second")].concat())?;
    ensure!(said.code == 0 && said.err.is_empty(), "{}", said.err);
    let cards = [card("first")?, card("second")?];
    ensure!(cards == ["left", "right"] || cards == ["right", "left"], "they have {cards:?}");
    let seen = sh("first", "with", "test -c /dev/cards/0 && true < /dev/cards/0 && cat /manual")?.ok()?;
    ensure!(seen == "handle with care", "{seen}");
    sh("first", "with", "echo more >> /manual")?.refused("Read-only")?;
    sh("first", "without", r#"[ -z "$CARD" ] && [ ! -e /dev/cards ] && [ ! -e /manual ]"#)?.ok()?;
    let numbers = std::fs::metadata(NODE)?.rdev();
    let (major, minor) = (nix::sys::stat::major(numbers), nix::sys::stat::minor(numbers));
    sh("first", "without", &format!("mknod /dev/own c {major} {minor} && true < /dev/own"))?
        .refused("not permitted")?;

    c.apply(&user("third"))?;
    c.wait("the third says why it waits", PATIENCE, || {
        Ok(c.field("pod third", ".status.conditions[0].message")?.contains("cannot allocate all claims"))
    })?;
    // The agent that takes the card back is not the one that had it prepared.
    c.kill_process("n2")?;
    c.host("start", "n2")?;
    for container in ["without", "with"] {
        c.wait("the container is told to end", PATIENCE, || {
            sh("first", container, "(sleep 0.3; touch /done) >/dev/null 2>&1 &")?.ok().map(|_| true)
        })?;
    }
    phase("first", "Succeeded")?;
    let given_back = &cards[0];
    ensure!(card("third")? == *given_back, "the third has another card than {given_back}");
    let calls = driver.calls();
    ensure!(
        calls.get(2..) == Some(&[format!("-{given_back}"), format!("+{given_back}")]),
        "the driver was asked: {calls:?}"
    );

    c.k("delete pod -l app=cards --timeout=60s")?;
    ensure!(driver.calls().len() == 6, "not all was taken back: {:?}", driver.calls());
    c.wait("the claims have gone with their pods", PATIENCE, || Ok(c.k("get resourceclaims -oname")?.is_empty()))?;
    c.k("delete resourceslice/cards deviceclass/cards resourceclaimtemplate/cards --ignore-not-found").map(drop)
}
