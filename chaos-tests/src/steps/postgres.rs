//! PostgreSQL on a ReadWriteOnce network disk survives the death and the isolation of its node.
//!
//! A client commits numbered rows to an ext4 volume. The step measures the time until the first commit on another node,
//! and checks that every acknowledged row is there and that the former node writes nothing more. The volume is a loop
//! device that stays reachable and is detached instantly, so neither XFS nor a real network storage driver is covered.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::fencing::wait_for_witnesses;
use crate::steps::network_disk::{DISK, NetworkDisk};
use crate::steps::postgres_client::Connection;
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Shorter than the six minutes for which an unfenced volume stays attached.
const TIMEOUT: Duration = Duration::from_secs(150);
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The rows to commit before each fault.
const ROWS_PER_ROUND: usize = 200;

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

/// A row whose commit the server acknowledged.
struct Commit {
    row: u64,
    /// The address of the server's pod.
    server: String,
    at: Instant,
}

/// Commits numbered rows through the node ports of all nodes in turn.
struct Client {
    addresses: Vec<SocketAddr>,
    commits: Mutex<Vec<Commit>>,
    stopped: AtomicBool,
}

impl Client {
    fn run(&self) {
        let mut row = 0;
        for address in self.addresses.iter().cycle().take_while(|_| !self.stopped.load(Relaxed)) {
            if self.commit_rows(*address, &mut row).is_err() {
                std::thread::sleep(RECONNECT_DELAY);
            }
        }
    }

    fn commit_rows(&self, address: SocketAddr, row: &mut u64) -> Result<()> {
        let mut connection = Connection::open(address)?;
        while !self.stopped.load(Relaxed) {
            *row += 1;
            let sql = format!("INSERT INTO numbers VALUES ({row}) RETURNING inet_server_addr()");
            let server = connection.query(&sql)?.pop().context("no row was returned")?;
            self.commits.lock().push(Commit { row: *row, server, at: Instant::now() });
            std::thread::sleep(COMMIT_INTERVAL);
        }
        Ok(())
    }

    fn query(&self, c: &Cluster, sql: &str) -> Result<Vec<String>> {
        let address = *self.addresses.first().context("no nodes")?;
        let mut rows = Vec::new();
        c.wait("PostgreSQL answers", TIMEOUT, || {
            rows = Connection::open(address)?.query(sql)?;
            Ok(true)
        })?;
        Ok(rows)
    }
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

    let port: u16 = c.field("service postgres", ".spec.ports[0].nodePort")?.parse()?;
    let address = |node: &str| -> Result<SocketAddr> { Ok(SocketAddr::new(c.address(node)?.parse()?, port)) };
    let addresses = c.nodes().into_iter().map(address).collect::<Result<_>>()?;
    let client = Client { addresses, commits: Mutex::default(), stopped: AtomicBool::new(false) };
    client.query(c, "CREATE TABLE IF NOT EXISTS numbers (n bigint PRIMARY KEY)")?;

    std::thread::scope(|scope| {
        scope.spawn(|| client.run());
        let mut faults = [Fault::Death, Fault::Isolation].into_iter();
        let result = faults.try_for_each(|fault| fail_over(c, &disk, &client, fault, measurements));
        let result = result.and_then(|()| restart_after_outage(c, &disk, &client));
        client.stopped.store(true, Relaxed);
        result
    })?;

    let stored: HashSet<String> = client.query(c, "SELECT n FROM numbers")?.into_iter().collect();
    let commits = client.commits.into_inner();
    let lost: Vec<u64> =
        commits.iter().map(|commit| commit.row).filter(|row| !stored.contains(&row.to_string())).collect();
    ensure!(lost.is_empty(), "{} of {} committed rows were lost: {lost:?}", lost.len(), commits.len());
    println!("figure  committed rows, none of them lost: {}", commits.len());

    disk.finish()
}

/// Waits until the database commits rows on a fenced volume, and returns its node.
fn wait_until_steady(c: &Cluster, disk: &NetworkDisk, client: &Client) -> Result<String> {
    let before = client.commits.lock().len();
    c.wait("the client commits rows", TIMEOUT, || Ok(client.commits.lock().len() >= before + ROWS_PER_ROUND))?;
    let node = c.field("pod postgres-0", ".spec.nodeName")?;
    disk.wait_until_fenced(&node)?;
    wait_for_witnesses(c)?;
    Ok(node)
}

/// Isolates the database's node while all masters are down. Neither an agent restart nor a thaw revives the volume.
/// When the masters return, the pod is replaced and gets a new mount.
fn restart_after_outage(c: &Cluster, disk: &NetworkDisk, client: &Client) -> Result<()> {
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
    client: &Client,
    fault: Fault,
    measurements: &mut Measurements,
) -> Result<()> {
    let node = wait_until_steady(c, disk, client)?;
    let old_server = client.commits.lock().last().context("no commit")?.server.clone();

    let start = Instant::now();
    let (inject, recover, name) = match fault {
        Fault::Death => {
            disk.lose_power()?;
            ("kill", "start", "node killed to PostgreSQL committing elsewhere")
        }
        Fault::Isolation => ("cut", "heal", "node isolated to PostgreSQL committing elsewhere"),
    };
    c.host(inject, &node)?;

    let first_commit_elsewhere = || {
        let commits = client.commits.lock();
        commits.iter().find(|commit| commit.at > start && commit.server != old_server).map(|commit| commit.at)
    };
    c.wait("PostgreSQL commits on another node", TIMEOUT, || Ok(first_commit_elsewhere().is_some()))?;
    measurements.add(name, first_commit_elsewhere().context("no commit")? - start);
    ensure!(c.field("pod postgres-0", ".spec.nodeName")? != node, "the pod is still on {node}");

    c.host(recover, &node)?;
    c.k(&format!("wait --for=condition=Ready node/{node} --timeout=60s"))?;
    disk.wait_until_torn_down(&node)?;
    disk.ensure_no_late_writes()
}
