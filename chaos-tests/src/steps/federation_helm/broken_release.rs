//! A broken release stops at the first cluster and is rolled back, while the other clusters serve every request.

use super::shop::Shop;
use super::{BROKEN_IMAGE, COPY, IMAGE_PATH};
use crate::cluster::Cluster;
use crate::steps::BUSYBOX;
use crate::steps::federation_placement::field_on_hub;
use anyhow::{Context, Result, anyhow, ensure};
use jiff::Timestamp;
use std::time::Duration;

const CLIENT: &str = include_str!("client.yaml");
const MASTER: &str = "m1";

pub fn start_clients(shop: &Shop<'_>) -> Result<()> {
    for cluster in shop.clusters() {
        cluster.apply(CLIENT)?;
    }

    for cluster in shop.clusters() {
        cluster.k("-n shop wait pod/client --for=condition=Ready --timeout=120s").with_context(|| {
            format!("the client in {} logs {:?}", cluster.name, cluster.k("-n shop logs client --tail=5"))
        })?;
    }
    Ok(())
}

/// Needs the clients of [`start_clients`].
pub fn with_silent_member(shop: &Shop<'_>, silence: Duration) -> Result<()> {
    let start = Timestamp::now();
    shop.faulty.host("cut", MASTER)?;

    std::thread::scope(|scope| {
        let healer = scope.spawn(|| {
            std::thread::sleep(silence);
            shop.faulty.host("heal", MASTER)
        });

        upgrade_and_roll_back(shop).and(healer.join().map_err(|_| anyhow!("the healing thread panicked"))?)
    })?;

    shop.wait_for_profile(shop.faulty, "ControlPlaneHealthy")?;
    shop.wait_for_policy("Ready")?;

    for cluster in [shop.hub, shop.faulty] {
        let revision = cluster.field(COPY, r".metadata.annotations.deployment\.kubernetes\.io/revision")?;
        ensure!(revision == "1", "{} got the release: its revision is {revision:?}", cluster.name);
    }

    // The two other pairs may fail: Recreate stops the first cluster's pods, and a silent member cannot learn that.
    for (cluster, domain) in
        [(shop.hub, "cluster"), (shop.hub, "clusterset"), (shop.first, "clusterset"), (shop.faulty, "cluster")]
    {
        ensure_requests_succeeded(cluster, domain, start)?;
    }
    Ok(())
}

fn upgrade_and_roll_back(shop: &Shop<'_>) -> Result<()> {
    let upgrade =
        shop.helm(&format!("upgrade web {} --set image={BROKEN_IMAGE} --wait --timeout 40s", shop.chart()))?;
    ensure!(upgrade.code != 0, "helm upgrade succeeded: {}", upgrade.stdout);
    shop.rollout_status()?.expect_failure("exceeded its progress deadline")?;

    let status = field_on_hub(shop.hub, "deployment web", ".status")?;
    ensure!(status.contains("ErrImageNeverPull"), "the hub lacks the member's reason: {status}");

    // Holding the failed cluster must not send the release on.
    shop.hold(&[&shop.first.name])?;
    shop.hold(&[])?;

    shop.helm("rollback web 1 --wait --timeout 120s")?.ok().context("helm rollback")?;
    let image = shop.first.field(COPY, IMAGE_PATH)?;
    ensure!(image == BUSYBOX, "{} has the image {image} after the rollback", shop.first.name);
    Ok(())
}

/// Checks the requests of the cluster's client to the Service's name in `DOMAIN.local`.
fn ensure_requests_succeeded(cluster: &Cluster, domain: &str, since: Timestamp) -> Result<()> {
    let log = cluster.k(&format!("-n shop logs client --timestamps --since-time={since}"))?;
    let requests: Vec<&str> = log.lines().filter(|line| line.ends_with(&format!(" {domain}"))).collect();
    let failed: Vec<&str> = requests.iter().copied().filter(|line| !line.contains(" ok ")).collect();

    let name = &cluster.name;
    ensure!(!requests.is_empty(), "the client in {name} sent no request to {domain}.local");
    ensure!(failed.is_empty(), "{} of {} requests failed in {name}: {failed:?}", failed.len(), requests.len());
    Ok(())
}
