//! `docs/k3s.md`: a namespace moves to another cluster with its volume, and back.
//!
//! A second local cluster stands in for k3s, so this shows nothing about k3s' own objects or directories.

use super::terminal::Terminal;
use super::with_cluster;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::markdown::{code_blocks, code_of};
use anyhow::{Result, ensure};
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/k3s.md");
/// Ends a line after which the reader waits for the namespace's pods.
const WAIT_COMMENT: &str = "# wait until they are gone\n";
const TIMEOUT: Duration = Duration::from_secs(120);

/// Each pod appends a line to the volume.
const SHOP: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: db
        image: IMAGE
        command: [sh, -c, "echo started >>/data/log; sleep 100000"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop}
spec: {selector: {app: db}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop, namespace: shop}
spec: {ingressClassName: traefik, defaultBackend: {service: {name: db, port: {number: 80}}}}
"#;

pub fn moves_a_namespace(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let size = "--masters 1 --nodes 1";

    with_cluster(c, "k3s", size, |k3s| with_cluster(c, "doc", size, |target| follow(k3s, target)))
}

fn follow(k3s: &Cluster, target: &Cluster) -> Result<()> {
    let [objects, volumes, ingress, way_back] = code_of(code_blocks(PAGE))?;

    k3s.k("create namespace shop")?;
    k3s.apply(&SHOP.replace("IMAGE", BUSYBOX))?;
    wait_for_starts(k3s, 1)?;

    let volume = k3s.field("pvc -n shop data-db-0", ".spec.volumeName")?;
    let directory = k3s.dir().join("n1/node/local-path").join(volume);

    let terminal = Terminal::open(target)?;
    std::fs::copy(k3s.dir().join("admin.kubeconfig"), terminal.dir().join("k3s.yaml"))?;
    // It runs the command on this machine, with the stand-in's directory for the page's `$dir`.
    terminal.run(&format!(r#"ssh() {{ bash -c "${{2//"$dir"/{}}}"; }}"#, directory.display()))?;

    terminal.run(objects)?;
    run_and_wait(&terminal, volumes, k3s)?;
    wait_for_starts(target, 2)?;

    terminal.run(ingress)?;
    let class = target.field("ingress -n shop shop", ".spec.ingressClassName")?;
    ensure!(class != "traefik", "the Ingress has kept its class");

    run_and_wait(&terminal, way_back, target)?;
    let log = std::fs::read_to_string(directory.join("log"))?;
    ensure!(log.lines().count() == 2, "the volume came back with {log:?}");

    Ok(())
}

/// Runs a block, and waits where it tells the reader to, until the pods in `cluster` are gone.
fn run_and_wait(terminal: &Terminal<'_>, block: &str, cluster: &Cluster) -> Result<()> {
    for commands in block.split_inclusive(WAIT_COMMENT) {
        terminal.run(commands)?;

        if commands.ends_with(WAIT_COMMENT) {
            cluster.wait("the pods are gone", TIMEOUT, || Ok(cluster.k("-n shop get pods -oname")?.is_empty()))?;
        }
    }

    Ok(())
}

fn wait_for_starts(c: &Cluster, count: usize) -> Result<()> {
    c.wait(&format!("the volume has the lines of {count} pods"), TIMEOUT, || {
        Ok(c.k("-n shop exec db-0 -- cat /data/log")?.lines().count() == count)
    })
    .map(drop)
}
