//! Replicas that a failover has crowded onto one node are spread again.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::node_loss::{manifest, wait_for_returned_pods};
use crate::steps::roles::with_cluster;
use anyhow::{Result, ensure};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);

pub fn after_failover(c: &Cluster, _: &mut Measurements) -> Result<()> {
    with_cluster(c, 1, check_rebalancing)
}

fn check_rebalancing(c: &Cluster) -> Result<()> {
    let pods_on_m1 = || c.k("get pods -l app=web --field-selector spec.nodeName=m1 -oname");
    let wait_for_nodes = |nodes: [&str; 2]| {
        c.wait(&format!("the replicas are ready on {nodes:?}"), TIMEOUT, || {
            Ok(pod_nodes(c, "web")? == nodes && c.ready_pods("app=web")?.len() == 2)
        })
    };

    c.apply(&manifest("web", 2))?;
    wait_for_nodes(["m1", "n1"])?;
    let survivor = pods_on_m1()?;

    c.host("kill", "n1")?;
    wait_for_nodes(["m1", "m1"])?;

    c.host("start", "n1")?;
    wait_for_nodes(["m1", "n1"])?;
    c.wait("rebalancing ends", TIMEOUT, || Ok(!is_rebalancing(c)?))?;
    ensure!(pods_on_m1()? == survivor, "the replica that never failed was moved");

    Ok(())
}

/// Waits until no move of the sample's pods is due.
pub(super) fn wait_for_sample(c: &Cluster) -> Result<()> {
    wait_for_returned_pods(c)?;
    c.wait("the sample has one database pod", TIMEOUT, || Ok(pod_nodes(c, "mysql")?.len() <= 1))?;

    let is_settled = || match pod_nodes(c, "myweb")?.as_slice() {
        [first, second] => Ok(first != second || !is_rebalancing(c)?),
        nodes => Ok(nodes.is_empty()),
    };

    c.wait("the sample is rebalanced", TIMEOUT, is_settled).map(drop)
}

fn is_rebalancing(c: &Cluster) -> Result<bool> {
    Ok(c.k("get rs,rc -ojsonpath={.items[*].metadata.annotations}")?.contains("raftsman.io/rebalance"))
}

/// Sorted, and empty for a pod without a node.
fn pod_nodes(c: &Cluster, app: &str) -> Result<Vec<String>> {
    let list: serde_json::Value = serde_json::from_str(&c.k(&format!("get pods -l app={app} -ojson"))?)?;
    let pods = list["items"].as_array().into_iter().flatten();

    let mut nodes: Vec<_> = pods.map(|pod| pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned()).collect();
    nodes.sort();

    Ok(nodes)
}
