//! Add-ons: manifests in the masters' directories.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const FILE: &str = "manifests/demo.yaml";

/// The custom resource comes before its CRD and its namespace.
const BASE: &str = "
{apiVersion: addons.example.com/v1, kind: Gadget, metadata: {name: g, namespace: addon}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.addons.example.com}
spec:
  group: addons.example.com
  scope: Namespaced
  names: {plural: gadgets, kind: Gadget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: v1, kind: Namespace, metadata: {name: addon}}
";

fn config_map(name: &str, value: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, namespace: addon}}, data: {{k: {value}}}}}\n"
    )
}

/// An edit on a follower is applied. A leader with an older file and one without the file change nothing. Deleting the
/// last copy prunes all but the Namespace and the CRD.
pub fn lifecycle(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let leader = c.leader()?;
    let followers: Vec<&str> = c.masters().into_iter().filter(|master| *master != leader).collect();
    let edited = followers[0];
    let empty = followers[1];
    let path = |master: &str| c.dir().join(master).join(FILE);
    let write = |master: &str, text: &str| -> Result<()> {
        let mut file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path(master))?;
        file.write_all(text.as_bytes()).context("write the manifest")
    };
    let value = |name: &str| c.k(&format!("-n addon get configmap {name} -ojsonpath={{.data.k}}"));
    let status = || c.raftsman("status").map(|output| output.stdout);

    let first = format!("{BASE}{}", config_map("a", "one"));
    write(edited, &first)?;
    c.wait("the custom resource exists", TIMEOUT, || c.k("-n addon get gadget g").map(|_| true))?;
    write(&leader, &first)?;
    write(edited, &format!("{BASE}{}{}", config_map("a", "two"), config_map("b", "two")))?;
    let took = c.wait("the follower's edit is applied", TIMEOUT, || Ok(value("b")? == "two"))?;
    measurements.add("add-on edit until applied", took);

    let versions =
        || c.k("-n addon get configmap/a configmap/b gadget/g -ojsonpath={.items[*].metadata.resourceVersion}");
    let before = versions()?;
    let outdated = format!("on {leader}: demo.yaml is not applied: it differs from the applied version");
    for next in [empty, &leader] {
        c.raftsman(&format!("members transfer {next}"))?.ok()?;
        // A leader reports only after a whole pass.
        let warning = format!("{next}: syncing add-ons failed: {outdated}");
        c.wait("the new leader reports the outdated copy", TIMEOUT, || Ok(status()?.contains(&warning)))?;
        ensure!(versions()? == before && value("a")? == "two", "{next} changed objects when it became leader");
    }

    for master in [&leader, edited] {
        fs::remove_file(path(master))?;
    }
    let left = || c.k("-n addon get configmap/a configmap/b gadget/g --ignore-not-found -oname");
    measurements
        .add("add-on deletion until pruned", c.wait("the objects are pruned", TIMEOUT, || Ok(left()?.is_empty()))?);
    let kept = "namespace/addon crd/gadgets.addons.example.com";
    ensure!(c.k(&format!("get {kept} -ojsonpath={{.items[*].metadata.deletionTimestamp}}"))?.trim().is_empty());
    c.wait("the warnings end", TIMEOUT, || Ok(!status()?.contains("add-on")))?;
    c.k(&format!("delete {kept} --timeout=60s")).map(drop)
}
