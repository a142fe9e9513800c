//! Helm releases on three clusters. Each step has a federation of its own, and needs `helm` on the PATH.

mod broken_release;
mod shop;

use super::federation_placement::{TEMPLATES, on_hub};
use super::{BUSYBOX, Step};
use anyhow::{Result, ensure};
use shop::{Shop, with_shop};

const BROKEN_IMAGE: &str = "raftsman.local/missing:1";
/// A member's copy of the chart's Deployment.
const COPY: &str = "deployment -n shop web";
const IMAGE_PATH: &str = ".spec.template.spec.containers[0].image";

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("helm: broken releases are rolled back under load, while a member is silent", |c, _| {
            with_shop(c, broken_release::while_member_is_silent)
        }),
        ("helm: rollout undo reaches every cluster", |c, _| with_shop(c, undo)),
        ("helm: drift is reverted or reported, and an unknown cluster gives a warning", |c, _| {
            with_shop(c, |shop| drift(shop).and_then(|()| unknown_cluster(shop)))
        }),
        ("helm: a member without nodes is unhealthy", |c, _| with_shop(c, lost_nodes)),
    ]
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
