//! Patroni keeps its lock in an Endpoints object. It holds the lock while raftsman's leader is killed, and promotes the
//! synchronous standby when the primary's pod is deleted.

use super::{TIMEOUT, delete, node_port};
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::postgres_client::Connection;
use anyhow::{Result, ensure};

const MANIFEST: &str = include_str!("patroni.yaml");

pub fn fails_over(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(MANIFEST)?;
    let address = node_port(c, "patroni")?;
    let query = |sql: &str| Connection::open(address)?.query(sql);
    let lock = |annotation: &str| c.field("endpoints patroni", &format!(".metadata.annotations.{annotation}"));
    c.wait("Patroni has a synchronous standby", TIMEOUT, || {
        Ok(c.field("endpoints patroni-sync", ".metadata.annotations.sync_standby")?.starts_with("patroni-"))
    })?;
    c.wait("the Service reaches the primary", TIMEOUT, || Ok(query("SELECT pg_is_in_recovery()")? == ["f"]))?;
    query("CREATE TABLE numbers AS SELECT generate_series(1, 100) AS n")?;
    let primary = lock("leader")?;
    let acquired = lock("acquireTime")?;

    let leader = c.leader()?;
    c.host("kill", &leader)?;
    let mut renewals = Vec::new();
    c.wait("Patroni renews its lock twice", TIMEOUT, || {
        renewals.push(lock("renewTime")?);
        renewals.dedup();
        Ok(renewals.len() > 2)
    })?;
    ensure!(lock("acquireTime")? == acquired, "{primary} lost its lock when {leader} was killed");
    query("INSERT INTO numbers VALUES (101)")?;
    c.host("start", &leader)?;
    c.wait_for_masters(&[leader.as_str()])?;

    let old_server = query("SELECT inet_server_addr()")?;
    c.k(&format!("delete pod {primary} --wait=false"))?;
    let failover = c.wait("the Service reaches a new primary", TIMEOUT, || {
        let server = query("SELECT inet_server_addr() WHERE NOT pg_is_in_recovery()")?;
        Ok(!server.is_empty() && server != old_server)
    })?;
    measurements.add("Patroni's primary deleted to a new primary", failover);
    let rows = query("SELECT count(*) FROM numbers")?;
    ensure!(rows == ["101"], "the new primary has {rows:?} of 101 rows");

    delete(c, MANIFEST)?;
    c.k("delete endpoints,services -l cluster-name=patroni").map(drop)
}
