//! `raftsman deploy` through the life of a cluster, on machines of its own.
//!
//! If `RAFTSMAN_PREVIOUS` names an older binary, the cluster is created with that and upgraded to the one under test.

mod machines;
mod replicated;

pub use replicated::with_replicated_volume;

use super::BUSYBOX;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use machines::{Machines, cache_dir};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const DEPLOY: &str = "./raftsman deploy -f cluster.yaml";
/// The upgraded cluster's binary.
const UPGRADE: &str = "./raftsman deploy -f cluster.yaml --binary next";
const PODS: &str =
    "get pods -o 'jsonpath={range .items[*]}{.metadata.uid} {.status.containerStatuses[0].containerID} {end}'";
const M1: &str = "name: m1, address: 10.0.0.1, roles: [master, node], ssh: { host: 192.0.2.1, user: root }";
const M2: &str = "name: m2, address: 10.0.0.2, roles: [master, node], ssh: { host: 192.0.2.2 }";
const M3: &str = "name: m3, address: 10.0.0.3, roles: [master, node], ssh: { host: 192.0.2.3 }";
const M4: &str = "name: m4, address: 10.0.0.4, roles: [master], ssh: { host: 192.0.2.4 }";
const N5: &str = "name: n5, address: 10.0.0.5, roles: [node], ssh: { host: 192.0.2.5 }, labels: { zone: a }";
const VOLUME_FILE: &str = "/var/lib/raftsman/node/local-path/volume/data";
/// Hosts share few CPUs with other tests, so a restart can outlast the default grace period.
const TIMING: &str = "timing: { nodeGraceSeconds: 40 }\n";

pub fn lifecycle(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let mut machines = Machines::new()?;
    for (name, number) in [("m1", 1), ("m2", 2), ("m3", 3), ("m4", 4), ("n5", 5)] {
        machines.start(name, number, name != "m4")?;
    }
    (1..=4).try_for_each(|number| machines.trust(number))?;

    let test = DeployTest::new(c, machines)?;
    // A trailing byte makes another version of the binary.
    test.machines.shell("cp raftsman next; echo >>next")?;

    test.bad_input().context("bad input")?;
    measurements.add("deploy: three masters that are nodes, interrupted once", test.create().context("creation")?);
    test.start_application().context("application")?;

    let start = Instant::now();
    test.upgrade().context("upgrade")?;
    measurements.add("deploy: their upgrade, interrupted once", start.elapsed());

    test.grow().context("adding hosts")?;
    test.change_settings().context("settings")?;

    // The later runs need the inventory's signatures to survive this, and must update the local copy of the CA.
    test.machines
        .shell("./raftsman pki rotate-ca && ./raftsman pki retire-ca --ignore-clients")
        .context("CA rotation")?;

    test.shrink().context("removal")?;
    test.replace_node().context("reusing a removed host")
}

struct DeployTest<'a> {
    c: &'a Cluster,
    machines: Machines,
}

fn ensure_contains(output: &str, expected: &[&str]) -> Result<()> {
    let missing: Vec<&&str> = expected.iter().filter(|text| !output.contains(**text)).collect();
    ensure!(missing.is_empty(), "expected {missing:?} in: {output}");
    Ok(())
}

fn with_rack(host: &str) -> String {
    host.replace("roles:", "labels: { rack: r }, roles:")
}

impl<'a> DeployTest<'a> {
    fn new(c: &'a Cluster, machines: Machines) -> Result<Self> {
        // Symbols would only lengthen the uploads.
        let binary = machines.shell(&format!("command -v '{}'", c.raftsman.display()))?;
        machines.shell(&format!("strip -o raftsman '{}'", binary.trim()))?;

        Ok(Self { c, machines })
    }

    fn write_file(&self, hosts: &[&str], settings: &str) -> Result<()> {
        let hosts: String = hosts.iter().map(|host| format!("- {{ {host} }}\n")).collect();
        let ssh = "ssh: { user: admin, identityFile: client, configFile: ssh_config }";
        self.machines.write("cluster.yaml", &format!("cluster: prod\n{ssh}\nhosts:\n{hosts}{TIMING}{settings}"))
    }

    fn kubectl(&self, line: &str) -> Result<String> {
        self.machines.shell(&format!("'{}' --cache-dir kube-cache {line}", self.c.kubectl.display()))
    }

    /// Runs a command that must fail with all of `expected`, and returns its standard output.
    fn refused(&self, line: &str, expected: &[&str]) -> Result<String> {
        let output = self.machines.run(line)?;
        ensure!(output.code == 1, "{line}: exit code {}: {}{}", output.code, output.stdout, output.stderr);
        ensure_contains(&output.stderr, expected)?;
        Ok(output.stdout)
    }

    fn ensure_untouched(&self) -> Result<()> {
        let files = self.machines.shell("find m? n? -name '*raftsman*'")?;
        ensure!(files.is_empty() && !self.machines.path("raftsman-pki").exists(), "something was written: {files}");
        Ok(())
    }

    fn bad_input(&self) -> Result<()> {
        let guest = M2.replace("192.0.2.2", "192.0.2.2, user: guest");
        let elsewhere = M3.replace("10.0.0.3", "10.0.0.33");
        let closed = M4.replace("192.0.2.4", "192.0.2.4, port: 23");
        let twin = "name: twin, address: 192.0.2.1, roles: [node]";
        self.write_file(&[M1, &guest, &elsewhere, &closed, N5, twin], "")?;
        let expected = [
            "nothing was changed",
            "m1: is the same machine as twin",
            "m2: the user is not root, and `sudo -n` failed",
            "m3: has no address 10.0.0.33",
            "Connection refused",
            "Host key verification failed",
        ];
        self.refused(DEPLOY, &expected)?;

        self.write_file(&[M1], "")?;
        // Byte 18 of an ELF file names its architecture.
        self.machines.shell("head -c 4096 raftsman >cut; { head -c 18 cut; printf '\\50\\0'; } >other")?;
        self.refused(&format!("{DEPLOY} --binary other"), &["built for neither"])?;
        self.refused(&format!("{DEPLOY} --binary cut"), &["m1: cut does not run there"])?;
        ensure_contains(&self.machines.shell(&format!("{DEPLOY} --dry-run"))?, &["m1: start (master, node"])?;
        self.ensure_untouched()
    }

    /// The workstation has no route to the cluster's addresses yet.
    fn create(&self) -> Result<Duration> {
        self.write_file(&[M1, M2, M3], "")?;
        let previous = std::env::var("RAFTSMAN_PREVIOUS").map(|binary| format!("--binary '{binary}'"));
        let deploy = format!("{DEPLOY} {}", previous.unwrap_or_default());
        // The first run ends with one master started, and two that have keys but no configuration.
        let obstacle = "/etc/raftsman/.config.yaml.new";
        let start = Instant::now();
        (2..=3).try_for_each(|number| self.machines.on(number, &format!("mkdir -p {obstacle}")).map(drop))?;
        self.refused(&deploy, &["m2: ", "m3: ", "run the command again"])?;
        (2..=3).try_for_each(|number| self.machines.on(number, &format!("rmdir {obstacle}")).map(drop))?;
        let output = self.machines.shell(&deploy)?;
        let elapsed = start.elapsed();
        ensure_contains(&output, &["m2: installed", "m3: installed", "all hosts are ready"])?;
        self.machines.shell("ip address add 10.0.0.254/24 dev bridge")?;
        self.kubectl("wait --for=condition=Ready node/m1 node/m2 node/m3 --timeout=0")?;

        // An entry that no deployment has written must not remove anything.
        let forged = r#"{"data":{"n5":"{\"host\":{\"address\":\"192.0.2.5\"},\"signature\":\"\"}"}}"#;
        self.kubectl(&format!("-n kube-system patch configmap raftsman-deploy --type merge -p '{forged}'"))?;
        let certificate = || self.machines.shell("grep client-certificate-data $KUBECONFIG");
        let before = certificate()?;
        let output = self.machines.shell(&format!("{deploy} 2>&1"))?;
        ensure_contains(&output, &["The cluster matches the file.", "ignoring n5 in the ConfigMap"])?;
        ensure!(certificate()? != before, "the administrator's certificate was not renewed");
        let modes = self.machines.on(2, "cd /etc/raftsman; stat -c %U:%a config.yaml pki/*.key | sort -u")?;
        ensure!(modes == "root:600\n", "keys and configuration are {modes}");
        Ok(elapsed)
    }

    fn load_image(&self) -> Result<()> {
        let image = cache_dir("RAFTSMAN_IMAGES", "images").join("busybox.tar");
        let line = format!("./raftsman image load --kubeconfig $KUBECONFIG - <'{}'", image.display());
        self.machines.shell(&line).map(drop)
    }

    /// One pod on each node, none of which may be evicted. A pod is ready unless it has the file /down.
    fn start_application(&self) -> Result<()> {
        self.load_image()?;
        let manifest = format!(
            "apiVersion: apps/v1
kind: Deployment
metadata: {{ name: web }}
spec:
  replicas: 3
  selector: &web {{ matchLabels: {{ app: web }} }}
  template:
    metadata: {{ labels: {{ app: web }} }}
    spec:
      terminationGracePeriodSeconds: 0
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{{ labelSelector: *web, topologyKey: kubernetes.io/hostname }}]
      containers:
      - name: main
        image: {BUSYBOX}
        command: [sleep, '3600']
        readinessProbe: {{ exec: {{ command: [test, '!', -e, /down] }}, periodSeconds: 1, timeoutSeconds: 20 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{ name: web }}
spec: {{ minAvailable: 3, selector: {{ matchLabels: {{ app: web }} }} }}
"
        );

        self.machines.write("web.yaml", &manifest)?;
        self.kubectl("apply -f web.yaml")?;
        self.wait_for_healthy_pods(3)
    }

    fn wait_for_healthy_pods(&self, count: u32) -> Result<()> {
        self.kubectl(&format!("wait pdb/web '--for=jsonpath={{.status.currentHealthy}}={count}' --timeout=90s"))
            .map(drop)
    }

    /// The machines whose service runs the upgraded binary.
    fn upgraded(&self) -> Result<Vec<u8>> {
        let size = std::fs::metadata(self.machines.path("next"))?.len().to_string();
        let mut upgraded = Vec::new();
        for number in 1..=3 {
            let running = self.machines.on(number, "stat -Lc %s /proc/$(cat /run/systemd/raftsman.pid)/exe || true")?;
            upgraded.extend((running.trim() == size).then_some(number));
        }
        Ok(upgraded)
    }

    fn upgrade(&self) -> Result<()> {
        let pods = self.kubectl(PODS)?;
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let requests = scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    self.machines.shell("./raftsman get deployment web; sleep 0.5")?;
                }
                anyhow::Ok(())
            });

            let upgraded = self.interrupted_upgrade();
            is_done.store(true, Ordering::Relaxed);
            upgraded.and(requests.join().ok().context("the client panicked")?.context("a request failed"))
        })?;

        ensure!(self.upgraded()? == [1, 2, 3], "not all hosts run the new binary");
        ensure!(self.kubectl(PODS)? == pods, "a pod or container was replaced");
        Ok(())
    }

    fn interrupted_upgrade(&self) -> Result<()> {
        let mut first = self.machines.command(&format!("exec {UPGRADE}")).stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(first.stdout.take().context("no output")?).lines().map_while(Result::ok);
        let restarted = lines.find(|line| line.ends_with(": restarted"));
        first.kill()?;
        first.wait()?;
        let restarted = restarted.context("the first run restarted nothing")?;
        let host = restarted.split_whitespace().nth(2).unwrap_or_default();
        let output = self.machines.shell(UPGRADE)?;
        ensure!(!output.contains(&format!("{host} restarted")), "{host} was restarted twice: {output}");
        Ok(())
    }

    /// As a colleague who has only the cluster file, and who lists the new master first.
    fn grow(&self) -> Result<()> {
        self.machines.trust(5)?;
        self.machines.write("addon.yaml", "{ apiVersion: v1, kind: ConfigMap, metadata: { name: addon } }")?;
        self.write_file(&[M4, M1, M2, M3, N5], "manifests: [addon.yaml]")?;
        self.machines.shell("./raftsman pki rotate-token-key")?;

        let output = self.machines.shell(&format!("{UPGRADE} --out colleague"))?;
        ensure_contains(&output, &["m4: added as member 4", "n5: ready"])?;
        ensure!(!output.contains("restarted"), "adding hosts restarted others: {output}");
        ensure!(!self.machines.path("colleague/ca").exists(), "a second CA was created");

        let members = self.machines.shell("./raftsman members list --kubeconfig colleague/admin.kubeconfig")?;
        ensure!(members.contains("m4") && !members.contains("learner"), "{members}");

        let manifests = self.machines.on(4, "cat /var/lib/raftsman/manifests/cluster-file/*")?;
        ensure_contains(&manifests, &["name: addon"])?;
        self.kubectl("wait --for=create configmap/addon --timeout=60s")?;

        let token_keys = |number| self.machines.on(number, "sha256sum </etc/raftsman/pki/sa.key");
        ensure!(token_keys(4)? == token_keys(1)?, "the new master has other service account keys");
        ensure_contains(&self.machines.on(5, "cat /etc/raftsman/config.yaml")?, &["name: m4"])?;
        ensure!(
            self.machines.on(5, "cd /etc/raftsman/pki; ls *.key* | grep -vx secrets.key")? == "host.key\n",
            "a node has CA keys"
        );

        self.load_image()
    }

    fn change_settings(&self) -> Result<()> {
        let process = |number| self.machines.on(number, "cat /run/systemd/raftsman.pid");
        let n5 = N5.replace("zone: a", "rack: r");
        self.write_file(&[M4, M1, &with_rack(M2), M3, &n5], "")?;
        let before = [process(2)?, process(5)?];
        self.refused(UPGRADE, &["the objects of the add-on addon.yaml", "--yes"])?;

        self.kubectl("exec deployment/web -- touch /down")?;
        self.wait_for_healthy_pods(2)?;
        self.refused(&format!("{UPGRADE} --yes --timeout 0s"), &["PodDisruptionBudget default/web has pods on m2"])?;
        ensure!(process(2)? == before[0], "m2 was restarted although the budget was used up");
        self.kubectl("get pods -o name >pods")?;
        for pod in std::fs::read_to_string(self.machines.path("pods"))?.lines() {
            self.kubectl(&format!("exec {pod} -- rm -f /down"))?;
        }
        self.wait_for_healthy_pods(3)?;

        self.machines.on(2, "touch /var/lib/broken")?;
        self.refused(&format!("{UPGRADE} --yes --timeout 2s"), &["m2: not ready", "this machine is broken"])?;
        ensure!(process(5)? == before[1], "the rollout continued after a host did not come back");
        self.machines.on(2, "rm /var/lib/broken")?;

        self.machines.on(5, "echo podPidsLimit: 500 >>/etc/raftsman/config.yaml")?;
        self.machines.shell(&format!("{UPGRADE} --yes"))?;
        ensure_contains(&self.machines.on(5, "cat /etc/raftsman/config.yaml")?, &["podPidsLimit: 500"])?;
        let nodes = self.kubectl("get nodes -l 'rack=r,!zone' -o name")?;
        ensure!(nodes == "node/m2\nnode/n5\n", "nodes with the new labels: {nodes}");
        let manifests = self.machines.on(1, "ls /var/lib/raftsman/manifests/cluster-file")?;
        ensure!(manifests.is_empty(), "manifests remain: {manifests}");
        self.wait_for_healthy_pods(3)
    }

    fn shrink(&self) -> Result<()> {
        let file = std::fs::read_to_string(self.machines.path("cluster.yaml"))?;
        self.machines.write("cluster.yaml", &file.replace(&format!("- {{ {M1} }}\n"), ""))?;
        let plan = self.refused(UPGRADE, &["the plan removes m1", "--yes"])?;
        ensure_contains(&plan, &["m1: remove (drain, remove member 1"])?;
        self.refused(&format!("{UPGRADE} --yes --timeout 0s"), &["m1: not drained", "disruption budget"])?;
        ensure_contains(&self.kubectl("get pods -o wide")?, &["m1"])?;

        self.kubectl(r#"patch pdb web --type merge -p '{"spec":{"minAvailable":2}}'"#)?;
        self.machines.on(1, &format!("install -D /dev/null {VOLUME_FILE}"))?;
        self.machines.shell(&format!("{UPGRADE} --yes"))?;
        self.wait_for_healthy_pods(3)?;
        let rest = self.machines.shell("./raftsman members list; ./raftsman get nodes")?;
        ensure!(rest.split_whitespace().all(|word| word != "m1"), "m1 is still in the cluster: {rest}");
        ensure!(!self.machines.on(5, "cat /etc/raftsman/config.yaml")?.contains("m1"), "n5 still lists m1");
        let left =
            self.machines.on(1, "find /etc/raftsman /var/lib/raftsman /usr/local/bin/raftsman* -type f || true")?;
        let left: Vec<&str> = left.lines().filter(|file| !file.contains("backup")).collect();
        ensure!(left == [VOLUME_FILE], "files that the reset left: {left:?}");
        self.machines.on(1, "test ! -e /run/systemd/raftsman.pid")?;
        self.kubectl("wait --for=delete configmap/addon --timeout=60s").map(drop)
    }

    /// Adds the reset machine as a node, and removes a node whose Node is already deleted.
    fn replace_node(&self) -> Result<()> {
        self.machines.write("n5.crt", &self.machines.on(5, "cat /etc/raftsman/pki/host.crt")?)?;
        self.machines.write("n5.key", &self.machines.on(5, "cat /etc/raftsman/pki/host.key")?)?;
        let as_n5 = "--kubeconfig /dev/null --server https://10.0.0.2:6443 --certificate-authority raftsman-pki/ca/ca.crt \
                     --client-certificate n5.crt --client-key n5.key get --raw /api";
        self.machines.on(5, "systemctl stop raftsman")?;
        self.kubectl("delete node n5")?;
        self.kubectl(as_n5)?;

        self.write_file(&[M4, &M1.replace("master, ", ""), &with_rack(M2), M3], "")?;
        ensure_contains(&self.machines.shell(&format!("{UPGRADE} --yes"))?, &["n5: removed", "m1: ready"])?;
        ensure!(self.kubectl(as_n5).is_err(), "the removed node's certificate is still valid");
        self.machines.on(1, &format!("test -e {VOLUME_FILE} -a ! -e /etc/raftsman/pki/ca.key")).map(drop)
    }
}
