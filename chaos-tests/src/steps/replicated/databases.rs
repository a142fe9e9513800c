//! Real databases lose their node again and again, by a power cut and by a cut of its network in turn.

use super::testbed::{TIMEOUT, Testbed, with_cluster};
use super::workload::{NAME, Workload};
use crate::cluster::Cluster;
use crate::environment;
use crate::faults::Fault as _;
use crate::measurements::Measurements;
use crate::steps::mariadb_client::USER;
use crate::steps::row_writer::{Database, RowWriter};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::time::Duration;

const DEFAULT_FAILOVERS: u64 = 20;
const ROOT_PASSWORD: &str = "test";

/// As a StatefulSet.
pub fn postgres(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let container = json!({ "image": "raftsman.local/postgres:1" });
    let workload =
        Workload { kind: "StatefulSet", container, mount_path: "/var/lib/postgresql", port: 5432, size: "256Mi" };

    with_cluster(c, "postgres", |testbed| {
        deploy(testbed.cluster(), workload)?;
        fail_over_repeatedly(testbed, Database::PostgreSql, measurements)
    })
}

/// As a Deployment.
pub fn mariadb(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let container = json!({
        "image": "raftsman.local/mariadb:1", "env": [{ "name": "MYSQL_ROOT_PASSWORD", "value": ROOT_PASSWORD }],
    });
    let workload = Workload { kind: "Deployment", container, mount_path: "/var/lib/mysql", port: 3306, size: "384Mi" };

    with_cluster(c, "mariadb", |testbed| {
        deploy(testbed.cluster(), workload)?;
        create_user(testbed.cluster())?;
        fail_over_repeatedly(testbed, Database::MariaDb, measurements)
    })
}

fn deploy(c: &Cluster, mut workload: Workload) -> Result<()> {
    workload.container["readinessProbe"] = json!({ "tcpSocket": { "port": workload.port }, "periodSeconds": 1 });

    c.apply(&format!("{}\n{}\n{}", workload.claim(), workload.controller(), workload.service()))?;
    c.wait("the database is ready", TIMEOUT, || Ok(!c.ready_pods(&format!("app={NAME}"))?.is_empty())).map(drop)
}

fn create_user(c: &Cluster) -> Result<()> {
    let sql = format!("CREATE DATABASE {USER}; CREATE USER {USER}; GRANT ALL ON {USER}.* TO {USER}");
    let script = format!("mariadb --no-defaults -h127.0.0.1 -p{ROOT_PASSWORD} -e '{sql}'");

    c.kubectl(&["exec", &format!("deployment/{NAME}"), "--", "sh", "-c", &script])?.ok().map(drop)
}

fn fail_over_repeatedly(testbed: &Testbed, database: Database, measurements: &mut Measurements) -> Result<()> {
    let count = environment::number("RAFTSMAN_VOLUME_FAILOVERS")?.unwrap_or(DEFAULT_FAILOVERS);
    let c = testbed.cluster();
    let writer = RowWriter::connect(c, database, NAME)?;

    writer.write_during(c, || {
        for number in 1..=count {
            let loss = if number % 2 == 1 { Loss::Power } else { Loss::Network };
            let time = fail_over(testbed, &writer, loss).with_context(|| format!("failover {number}, {loss:?}"))?;

            println!("        {number}: loss of {loss:?}; {} commits elsewhere after {time:.1?}", database.name());
            measurements.add(&format!("loss of a node to {} committing elsewhere", database.name()), time);
        }
        Ok(())
    })
}

#[derive(Debug, Clone, Copy)]
enum Loss {
    Power,
    Network,
}

fn fail_over(testbed: &Testbed, writer: &RowWriter, loss: Loss) -> Result<Duration> {
    let Testbed { lab } = testbed;
    let c = testbed.cluster();
    let [node, ..] = testbed.wait_until_steady()?;
    writer.wait_for_rows(c)?;

    let mut power_cut = None;
    let time = writer.time_failover(c, || match loss {
        Loss::Power => testbed.cut_power(&[node]).map(|cut| power_cut = Some(cut)),
        Loss::Network => lab.host("cut", node),
    });
    let healed = match power_cut {
        Some(mut cut) => cut.heal(lab),
        None => lab.host("heal", node),
    };
    let time = time?;
    healed?;

    // After the old node's return, which must not have damaged anything.
    let [successor, ..] = testbed.wait_until_steady()?;
    ensure!(successor != node, "the pod is still on {node}");
    testbed.check_file_system(successor)?;

    Ok(time)
}
