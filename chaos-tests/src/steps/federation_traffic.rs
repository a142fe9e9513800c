//! Pod traffic between three clusters: NetworkPolicies, and constant requests to a Service while one cluster is cut off,
//! one is killed, the hub is killed, and masters are down.
//!
//! The client sends one request at a time. One that does not wait for a response sees more failures in the same time.

use crate::cluster::Cluster;
use crate::faults::DelayedLink;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::federation::{Federation, TIMEOUT};
use crate::steps::federation_manual::example;
use crate::steps::output_watcher::OutputWatcher;
use anyhow::{Context, Result, ensure};
use std::process::Command;
use std::time::{Duration, Instant};

const NAMESPACE: &str = "traffic";
const MASTER: &str = "m1";
const NODE: &str = "n1";
const FAILED: &str = "failed";
/// While one of at most three endpoints is dead, so many requests in a row succeed about once in a million times.
const SUCCESSES_IN_A_ROW: usize = 35;
/// Up to 50 ms in each direction.
const ROUND_TRIP_DELAY: Duration = Duration::from_millis(100);

const ALL_LOCAL_PODS_POLICY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: all-pods}
spec: {podSelector: {}, ingress: [{from: [{namespaceSelector: {}}, {podSelector: {matchLabels: {app: web}}}]}]}
";

/// A pod that responds with its cluster's name, exported as the Service `web`.
fn manifest(cluster: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Namespace
metadata: {{name: {NAMESPACE}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web, namespace: {NAMESPACE}}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: "{BUSYBOX}"
        command: [sh, -c, "mkdir -p /www; echo {cluster} >/www/index.html; exec httpd -f -p 8080 -h /www"]
        readinessProbe: {{tcpSocket: {{port: 8080}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: web, namespace: {NAMESPACE}}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: multicluster.x-k8s.io/v1beta1
kind: ServiceExport
metadata: {{name: web, namespace: {NAMESPACE}}}
"#
    )
}

/// Sends requests from a node's network namespace, so that it needs no master. Each prints a line.
struct Client<'a> {
    cluster: &'a Cluster,
    responses: OutputWatcher,
}

impl<'a> Client<'a> {
    fn start(cluster: &'a Cluster) -> Result<Self> {
        let address = || cluster.k(&format!("-n {NAMESPACE} get serviceimport web -ojsonpath={{.spec.ips[0]}}"));
        cluster.wait("the import has an address", TIMEOUT, || Ok(!address()?.trim().is_empty()))?;
        let request = format!("curl -s --fail --noproxy '*' --max-time 1 http://{}/", address()?.trim());
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}-{NODE}", cluster.name));
        command.args(["sh", "-c"]).arg(format!("while sleep 0.02; do {request} || echo {FAILED}; done"));
        Ok(Self { cluster, responses: OutputWatcher::start(command)? })
    }

    fn wait_for_response(&self, from: &Cluster) -> Result<()> {
        let description = format!("{} responds", from.name);
        self.responses.wait(self.cluster, &description, TIMEOUT, Instant::now(), |line| line == from.name).map(drop)
    }

    /// Runs `fault`, waits until requests succeed without `lost`, and records how long they failed.
    fn fail_over(
        &self,
        name: &str,
        lost: &Cluster,
        measurements: &mut Measurements,
        fault: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let start = Instant::now();
        let earlier = self.responses.lines().len();
        fault()?;
        let injected = self.responses.lines().len();

        self.cluster.wait(&format!("{name}: requests avoid {}", lost.name), TIMEOUT, || {
            let lines = self.responses.lines();
            let successes = lines.iter().skip(injected).rev().take_while(|line| *line != FAILED && **line != lost.name);
            Ok(successes.count() >= SUCCESSES_IN_A_ROW)
        })?;

        let mut last_failure = start;
        while let Some(at) = self.responses.first(last_failure + Duration::from_nanos(1), |line| line == FAILED) {
            last_failure = at;
        }

        let lines = self.responses.lines();
        let failed = lines.iter().skip(earlier).filter(|line| *line == FAILED).count();
        println!("{name}: {failed} of {} requests failed", lines.len() - earlier);
        measurements.add(&format!("federation: {name}, to the end of the last failed request"), last_failure - start);
        Ok(())
    }
}

fn all_hosts(cluster: &Cluster, verb: &str) -> Result<()> {
    [NODE, MASTER].into_iter().try_for_each(|host| cluster.host(verb, host))
}

/// The pods of all clusters have the same namespace and labels.
fn check_policies([hub, east, west]: &[Cluster; 3]) -> Result<()> {
    let networks = east.k(example("get clusternetworks")?.code.trim().trim_start_matches("kubectl "))?;
    let west_cidr = east.k(&format!("get clusternetwork {} -ojsonpath={{.spec.podCidrs[0]}}", west.name))?;
    ensure!(networks.contains(&west_cidr), "{west_cidr} is not listed: {networks}");

    let address = east.k(&format!("-n {NAMESPACE} get pods -ojsonpath={{.items[0].status.podIP}}"))?;
    let request = format!("timeout 1 wget -qO- http://{}:8080/ || echo {FAILED}", address.trim());
    let expect = |description: &str, from: &Cluster, response: &str| {
        let exec = ["-n", NAMESPACE, "exec", "deployment/web", "--", "sh", "-c", &request];
        from.wait(description, TIMEOUT, || Ok(from.kubectl(&exec)?.stdout.trim() == response)).map(drop)
    };
    let apply = |policy: &str| east.kubectl_with(&["-n", NAMESPACE, "apply", "-f", "-"], policy)?.ok();
    for from in [hub, west] {
        expect("without a policy, a remote pod connects", from, &east.name)?;
    }
    apply(ALL_LOCAL_PODS_POLICY)?;
    expect("selectors match no remote pod", west, FAILED)?;
    apply(&example("kind: NetworkPolicy")?.code.replace("10.245.0.0/16", &west_cidr))?;
    expect("an ipBlock admits its cluster", west, &east.name)?;
    expect("an ipBlock admits no other cluster", hub, FAILED)?;
    east.k(&format!("-n {NAMESPACE} delete networkpolicies --all")).map(drop)
}

pub fn failover(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    Federation::run(c, |federation| run(&federation.clusters, measurements))
}

fn run(clusters: &[Cluster; 3], measurements: &mut Measurements) -> Result<()> {
    let [hub, east, west] = clusters;
    for cluster in clusters {
        cluster.apply(&manifest(&cluster.name))?;
    }
    let client = Client::start(west)?;
    clusters.iter().try_for_each(|cluster| client.wait_for_response(cluster))?;
    check_policies(clusters)?;
    client.wait_for_response(east)?;

    let mut link = DelayedLink::new(&west.name, NODE);
    let delayed = link.start(ROUND_TRIP_DELAY).and_then(|()| {
        client.wait_for_response(east)?;
        client.fail_over("cluster cut off over a slow link", east, measurements, || all_hosts(east, "cut"))
    });
    delayed.and(link.stop())?;
    all_hosts(east, "heal")?;
    client.wait_for_response(east)?;

    client.fail_over("cluster killed", east, measurements, || all_hosts(east, "kill"))?;
    all_hosts(east, "start")?;
    client.wait_for_response(east)?;

    client.fail_over("hub killed", hub, measurements, || all_hosts(hub, "kill"))?;
    client.wait_for_response(east).context("without the hub")?;

    west.host("kill", MASTER)?;
    client.fail_over("cluster cut off without hub and masters", east, measurements, || all_hosts(east, "cut"))?;
    all_hosts(east, "heal")?;
    client.wait_for_response(east).context("without the hub and this cluster's master")
}
