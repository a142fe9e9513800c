//! End-to-end step for the Multi-Cluster Services API: export, DNS, conflicts, local preference and unexport.
//!
//! No script runs the upstream suite (`conformance` in kubernetes-sigs/mcs-api). To run it on two local clusters, build
//! it with the Go libraries of Kubernetes 1.36, and replace its two images with one that has `busybox`, `socat` and
//! `netcat-openbsd`. It has been run to the end only on IPv4 clusters.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::federation::{Federation, TIMEOUT};
use crate::steps::federation_manual::example;
use crate::steps::pod;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const NAMESPACE: &str = "shop";
const WEB: &str = "web.shop.svc.clusterset.local.";
const HEADLESS: &str = "pods.shop.svc.clusterset.local.";

/// A cluster with a pod that responds with the cluster's name, behind the Services `web` and `pods` (headless).
struct Site<'a> {
    cluster: &'a Cluster,
    pod_ip: String,
}

impl<'a> Site<'a> {
    fn deploy(cluster: &'a Cluster) -> Result<Self> {
        cluster.k(&format!("create namespace {NAMESPACE}"))?;
        let mut site = Self { cluster, pod_ip: String::new() };
        cluster.wait("the namespace has its ServiceAccount", TIMEOUT, || {
            site.k("get serviceaccount default").map(|_| true)
        })?;

        let server = format!("mkdir /www; echo {} >/www/index.html; exec httpd -f -p 8080 -h /www", cluster.name);
        site.apply(&pod("server", &server))?;
        for (name, cluster_ip) in [("web", None), ("pods", Some("None"))] {
            let ports = json!([{"name": "http", "port": 80, "targetPort": 8080}]);
            let spec = json!({"selector": {"app": "server"}, "clusterIP": cluster_ip, "ports": ports});
            let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
            site.apply(&service.to_string())?;
        }

        site.k("wait --for=condition=Ready pod server --timeout=60s")?;
        site.pod_ip = site.k("get pod server -o jsonpath={.status.podIP}")?.trim().to_owned();
        Ok(site)
    }

    fn k(&self, line: &str) -> Result<String> {
        self.cluster.k(&format!("-n {NAMESPACE} {line}"))
    }

    fn apply(&self, manifest: &str) -> Result<()> {
        self.cluster.kubectl_with(&["-n", NAMESPACE, "apply", "-f", "-"], manifest)?.ok().map(drop)
    }

    fn export(&self, name: &str, version: &str) -> Result<()> {
        let api_version = format!("multicluster.x-k8s.io/{version}");
        self.apply(&json!({"apiVersion": api_version, "kind": "ServiceExport", "metadata": {"name": name}}).to_string())
    }

    /// Applies the manual's manifest, or runs its block of commands, that contains `text`.
    fn follow_manual(&self, text: &str) -> Result<()> {
        let example = example(text)?;
        if example.language == "yaml" {
            return self.apply(example.code);
        }

        for line in example.code.lines() {
            self.cluster.k(line.strip_prefix("kubectl ").with_context(|| format!("unexpected command {line:?}"))?)?;
        }
        Ok(())
    }

    /// The output of a shell command in the pod, whatever its exit code.
    fn shell(&self, command: &str) -> Result<String> {
        Ok(self.cluster.kubectl(&["-n", NAMESPACE, "exec", "server", "--", "sh", "-c", command])?.stdout)
    }

    fn lookup(&self, record_type: &str, name: &str) -> Result<String> {
        self.shell(&format!("timeout 5 nslookup -type={record_type} {name}"))
    }

    /// Whether the name's A records include the address.
    fn resolves(&self, name: &str, address: &str) -> Result<bool> {
        Ok(self.lookup("a", name)?.split_whitespace().any(|word| word == address))
    }

    /// Waits until 20 requests in a row succeed, and exactly these sites respond to them.
    fn wait_for_responses(&self, host: &str, from: &[&Site<'_>]) -> Result<Duration> {
        let expected: BTreeSet<&str> = from.iter().map(|site| site.cluster.name.as_str()).collect();
        let requests = format!("for i in $(seq 20); do timeout 2 wget -qO- http://{host}/ || break; done");
        self.cluster.wait(&format!("{host} in {} leads to {expected:?}", self.cluster.name), TIMEOUT, || {
            let responses = self.shell(&requests)?;
            let responders: BTreeSet<&str> = responses.lines().collect();
            ensure!(responses.lines().count() == 20 && responders == expected, "responses: {responses:?}");
            Ok(true)
        })
    }

    fn wait_for_conflict(&self, reason: &str) -> Result<()> {
        let query = r#"get serviceexport web -o jsonpath={.status.conditions[?(@.type=="Conflict")].reason}"#;
        let description = format!("the Conflict condition has the reason {reason}");
        self.cluster.wait(&description, TIMEOUT, || Ok(self.k(query)?.trim() == reason)).map(drop)
    }
}

/// Two members, neither of them the hub, share Services.
pub fn services(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    Federation::run(c, |federation| export_and_import(&federation.clusters[1], &federation.clusters[2], measurements))
}

fn export_and_import(first: &Cluster, second: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let east = Site::deploy(first)?;
    let west = Site::deploy(second)?;
    ensure!(west.k("get serviceimports -o name")?.trim().is_empty(), "a Service is imported without an export");

    east.follow_manual("kind: ServiceExport")?;
    measurements.add("export to responses in another cluster", west.wait_for_responses(WEB, &[&east])?);
    east.follow_manual("get serviceimport")?;
    west.follow_manual("get endpointslices")?;

    west.k("wait --for=condition=Ready serviceimport web --timeout=60s")?;
    let address = west.k("get serviceimport web -o jsonpath={.spec.ips[0]}")?;
    ensure!(west.resolves(WEB, address.trim())?, "{WEB} does not resolve to the import's address {address}");
    west.wait_for_responses("web.shop.svc.cluster.local.", &[&west])?;

    check_editor(&west, address.trim())?;
    check_headless(&east, &west)?;

    west.export("web", "v1alpha1")?;
    west.wait_for_responses(WEB, &[&east, &west])?;

    west.follow_manual("import-from")?;
    west.wait_for_responses(WEB, &[&west])?;
    west.k("annotate namespace shop federation.raftsman.io/import-from-")?;
    west.wait_for_responses(WEB, &[&east, &west])?;

    let prefer_close = r#"patch service web -p {"spec":{"trafficDistribution":"PreferSameZone"}}"#;
    east.k(prefer_close)?;
    east.wait_for_conflict("TrafficDistributionConflict")?;
    west.wait_for_conflict("TrafficDistributionConflict")?;

    west.k(prefer_close)?;
    west.wait_for_conflict("NoConflicts")?;
    west.wait_for_responses(WEB, &[&west])?;

    west.k("label pod server app-")?;
    west.wait_for_responses(WEB, &[&east])?;

    for site in [&east, &west] {
        site.k("delete serviceexports --all")?;
    }

    for site in [&east, &west] {
        site.cluster.wait("the imports and their derived objects are deleted", TIMEOUT, || {
            let derived = site.k("get services,endpointslices -l multicluster.kubernetes.io/service-name -o name")?;
            Ok(derived.trim().is_empty() && site.k("get serviceimports -o name")?.trim().is_empty())
        })?;
    }

    Ok(())
}

/// A user with the role `edit` can neither redirect an import nor change its address, and exports only if allowed to.
fn check_editor(site: &Site<'_>, address: &str) -> Result<()> {
    site.k("create rolebinding editor --clusterrole=edit --user=editor")?;
    let as_editor = |line: &str| site.k(&format!("--as=editor {line}"));
    let derived = site.k("get services -l multicluster.kubernetes.io/service-name=web -o name")?;
    let derived = derived.trim();

    let redirected = format!("{:?}", as_editor(&format!("set selector {derived} app=server")));
    ensure!(redirected.contains("reserved for an imported Service"), "unexpected result: {redirected}");

    as_editor(&format!("delete {derived}"))?;
    site.cluster.wait("the derived Service returns with its address", TIMEOUT, || {
        Ok(site.k(&format!("get {derived} -o jsonpath={{.spec.clusterIP}}"))? == address)
    })?;

    ensure!(as_editor("auth can-i create serviceexports").is_err(), "the role edit may export by default");
    site.follow_manual("kind: ClusterRole")?;
    site.cluster
        .wait("the role edit may export", TIMEOUT, || as_editor("auth can-i create serviceexports").map(|_| true))?;
    Ok(())
}

fn check_headless(exporter: &Site<'_>, importer: &Site<'_>) -> Result<()> {
    exporter.export("pods", "v1beta1")?;
    importer.cluster.wait("the headless Service resolves to the remote pod", TIMEOUT, || {
        importer.resolves(HEADLESS, &exporter.pod_ip)
    })?;
    let cluster_name = format!("{}.{HEADLESS}", exporter.cluster.name);
    let host = format!("{}.{cluster_name}", exporter.pod_ip.replace('.', "-"));
    ensure!(importer.resolves(&host, &exporter.pod_ip)?, "{host} does not resolve");
    ensure!(!importer.resolves(&cluster_name, &exporter.pod_ip)?, "{cluster_name} resolves");
    let srv = importer.lookup("srv", &format!("_http._tcp.{HEADLESS}"))?;
    ensure!(srv.contains(&format!("8080 {}", host.trim_end_matches('.'))), "unexpected SRV records: {srv}");
    Ok(())
}
