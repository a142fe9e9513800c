//! Helm releases on three clusters. The actions follow each other in one federation, under constant requests. The step
//! needs `helm` on the PATH.

mod broken_release;
mod shop;

use super::federation_placement::{TEMPLATES, on_hub};
use super::sequence::Sequence;
use super::{BUSYBOX, Step};
use anyhow::{Result, ensure};
use shop::{Shop, with_shop};
use std::time::Duration;

const BROKEN_IMAGE: &str = "raftsman.local/missing:1";
/// A member's copy of the chart's Deployment.
const COPY: &str = "deployment -n shop web";
const IMAGE_PATH: &str = ".spec.template.spec.containers[0].image";

type Action = fn(&Shop<'_>) -> Result<()>;

/// A rollback must not change how the next release fails, or what an undo returns to.
const ACTIONS: &[(&str, Action)] = &[
    ("unknown-cluster", unknown_cluster),
    ("release-5", |shop| broken_release::with_silent_member(shop, Duration::from_secs(5))),
    ("release-15", |shop| broken_release::with_silent_member(shop, Duration::from_secs(15))),
    ("release-60", |shop| broken_release::with_silent_member(shop, Duration::from_secs(60))),
    ("undo", undo),
    ("drift", drift),
    ("nodes", lost_nodes),
];

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![("helm: broken releases, an undo, drift and lost nodes, under load", |c, _| with_shop(c, run_actions))]
}

fn run_actions(shop: &Shop<'_>) -> Result<()> {
    let sequence = Sequence::select(ACTIONS)?;
    broken_release::start_clients(shop)?;

    sequence.run(|action| action(shop))
}

fn undo(shop: &Shop<'_>) -> Result<()> {
    on_hub(shop.hub, "set env deployment/web COLOR=red")?;
    wait_for_color(shop, "red")?;

    on_hub(shop.hub, "rollout undo deployment/web")?;
    wait_for_color(shop, "")
}

/// Waits for the rollout, after which each copy must have these values in its environment.
fn wait_for_color(shop: &Shop<'_>, expected: &str) -> Result<()> {
    shop.rollout_status()?.ok()?;

    for cluster in shop.clusters() {
        let values = cluster.field(COPY, ".spec.template.spec.containers[0].env[*].value")?;
        ensure!(values == expected, "the environment in {} has {values:?} instead of {expected:?}", cluster.name);
    }
    Ok(())
}

fn drift(shop: &Shop<'_>) -> Result<()> {
    let member = shop.first;
    member.k(&format!("set image {COPY} web={BROKEN_IMAGE}"))?;
    member.k(&format!("wait {COPY} --for=jsonpath={{{IMAGE_PATH}}}={BUSYBOX}"))?;

    member.k(&format!("scale {COPY} --replicas=0"))?;
    member.k(&format!("wait {COPY} --for=jsonpath={{.spec.replicas}}=1"))?;

    // The hub does not own an added field, so it can only report it.
    member.k(&format!("set env {COPY} ADDED=yes"))?;
    on_hub(shop.hub, "wait placementpolicy/web --for=jsonpath={.status.conditions[0].reason}=Failed")?;

    member.k(&format!("set env {COPY} ADDED-"))?;
    shop.wait_for_policy("Ready")
}

fn unknown_cluster(shop: &Shop<'_>) -> Result<()> {
    let patch = r#"--patch={"spec":{"clusters":{"names":["typo"]}}}"#;
    let arguments = ["-n", TEMPLATES, "patch", "placementpolicy/web", "--dry-run=server", "--type=merge", patch];

    let output = shop.hub.kubectl(&arguments)?;
    ensure!(output.code == 0 && output.stderr.contains(r#"there is no member "typo""#), "no warning: {output:?}");
    Ok(())
}

fn lost_nodes(shop: &Shop<'_>) -> Result<()> {
    shop.faulty.host("kill", "n1")?;
    shop.wait_for_profile(shop.faulty, "NodesHealthy=False")?;
    shop.wait_for_policy("Ready=False")?;

    shop.faulty.host("start", "n1")?;
    shop.wait_for_policy("Ready")
}
