//! PostgreSQL on a ReadWriteOnce network disk survives the death and the isolation of its node.
//!
//! A client commits numbered rows to an ext4 volume. The step measures the time until the first commit on another node,
//! and checks that every acknowledged row is there and that the former node writes nothing more. The volume is a loop
//! device that stays reachable and is detached instantly, so neither XFS nor a real network storage driver is covered.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::fencing::wait_for_witnesses;
use crate::steps::network_disk::{DISK, NetworkDisk};
use crate::steps::row_writer::{Database, RowWriter, TIMEOUT};
use anyhow::{Result, ensure};
use serde_json::{Value, json};

fn manifest() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: postgres, labels: {{app: {DISK}}}}}
spec:
  serviceName: postgres
  selector: {{matchLabels: {{app: {DISK}}}}}
  template:
    metadata: {{labels: {{app: {DISK}}}}}
    spec:
      securityContext: {{runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}}
      containers:
      - name: postgres
        image: raftsman.local/postgres:1
        readinessProbe: {{tcpSocket: {{port: 5432}}, periodSeconds: 1}}
        volumeMounts: [{{name: data, mountPath: /var/lib/postgresql}}]
      volumes: [{{name: data, persistentVolumeClaim: {{claimName: {DISK}}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: postgres, labels: {{app: {DISK}}}}}
spec: {{type: NodePort, selector: {{app: {DISK}}}, ports: [{{port: 5432}}]}}
"#
    )
}

#[derive(Clone, Copy)]
enum Fault {
    Death,
    Isolation,
}

/// Kills the database's node, then isolates the next one, while a client commits rows. Then the database loses its
/// lease without losing its node.
pub fn survives_its_node(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let disk = NetworkDisk::create(c, 512)?;
    c.apply(&manifest())?;

    let client = RowWriter::connect(c, Database::PostgreSql, "postgres")?;
    client.write_during(c, || {
        for fault in [Fault::Death, Fault::Isolation] {
            fail_over(c, &disk, &client, fault, measurements)?;
        }
        restart_after_outage(c, &disk, &client)
    })?;

    disk.finish()
}

/// Waits until the database commits rows on a fenced volume, and returns its node.
fn wait_until_steady(c: &Cluster, disk: &NetworkDisk, client: &RowWriter) -> Result<String> {
    client.wait_for_rows(c)?;
    let node = c.field("pod postgres-0", ".spec.nodeName")?;
    disk.wait_until_fenced(&node)?;
    wait_for_witnesses(c)?;
    Ok(node)
}

/// Isolates the database's node while all masters are down. Neither an agent restart nor a thaw revives the volume.
/// When the masters return, the pod is replaced and gets a new mount.
fn restart_after_outage(c: &Cluster, disk: &NetworkDisk, client: &RowWriter) -> Result<()> {
    let node = wait_until_steady(c, disk, client)?;
    let uid = c.field("pod postgres-0", ".metadata.uid")?;

    c.masters().into_iter().try_for_each(|master| c.host("kill", master))?;
    c.host("cut", &node)?;
    c.kill_process(&node)?;

    let dir = c.dir().join(&node);
    let wait_for_report = |description: &str, expected: Value| {
        let report = || -> Result<Value> { Ok(serde_json::from_slice(&std::fs::read(dir.join("node/frozen.json"))?)?) };
        c.wait(description, TIMEOUT, || Ok(report()? == expected)).map(drop)
    };
    disk.ensure_stays_shut_down(|| {
        c.host("start", &node)?;
        wait_for_report("the pod is reported as frozen", json!({"pods": ["default/postgres-0"], "thawed": false}))?;
        c.raftsman(&format!("thaw --config {}", dir.join("config.yaml").display()))?.ok()?;
        wait_for_report("the thaw is complete", json!({"pods": [], "thawed": true}))
    })?;

    c.host("heal", &node)?;
    c.masters().into_iter().try_for_each(|master| c.host("start", master))?;
    wait_until_steady(c, disk, client)?;
    ensure!(c.field("pod postgres-0", ".metadata.uid")? != uid, "the pod was not replaced");
    Ok(())
}

fn fail_over(
    c: &Cluster,
    disk: &NetworkDisk,
    client: &RowWriter,
    fault: Fault,
    measurements: &mut Measurements,
) -> Result<()> {
    let node = wait_until_steady(c, disk, client)?;

    let (inject, recover, name) = match fault {
        Fault::Death => ("kill", "start", "node killed to PostgreSQL committing elsewhere"),
        Fault::Isolation => ("cut", "heal", "node isolated to PostgreSQL committing elsewhere"),
    };
    let time = client.time_failover(c, || {
        if matches!(fault, Fault::Death) {
            disk.lose_power()?;
        }
        c.host(inject, &node)
    })?;

    measurements.add(name, time);
    ensure!(c.field("pod postgres-0", ".spec.nodeName")? != node, "the pod is still on {node}");

    c.host(recover, &node)?;
    c.k(&format!("wait --for=condition=Ready node/{node} --timeout=60s"))?;
    disk.wait_until_torn_down(&node)?;
    disk.ensure_no_late_writes()
}
