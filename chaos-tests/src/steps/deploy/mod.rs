//! `raftsman deploy` through the life of a cluster, on machines of its own.
//!
//! If `RAFTSMAN_PREVIOUS` names an older binary, the cluster is created with that and upgraded to the one under test.

mod replicated;

pub use replicated::with_replicated_volume;

use super::BUSYBOX;
use crate::cluster::Cluster;
use crate::lab::ssh::{DEPLOY, Forwarding, SshLab, ensure_contains};
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The upgraded cluster's binary.
const UPGRADE: &str = "raftsman deploy -f cluster.yaml --binary next";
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
    let mut lab = SshLab::new(c)?;
    for (name, number) in [("m1", 1), ("m2", 2), ("m3", 3), ("m4", 4), ("n5", 5)] {
        let forwarding = if name == "m4" { Forwarding::Refused } else { Forwarding::Allowed };
        lab.start(name, number, forwarding)?;
    }
    (1..=4).try_for_each(|number| lab.trust(number))?;

    lab.run_test(|lab| run_lifecycle(&DeployTest { lab }, measurements))
}

fn run_lifecycle(test: &DeployTest<'_>, measurements: &mut Measurements) -> Result<()> {
    // A trailing byte makes another version of the binary.
    test.lab.shell("cp raftsman next; echo >>next")?;

    test.bad_input().context("bad input")?;
    measurements.add("deploy: three masters that are nodes, interrupted once", test.create().context("creation")?);
    test.start_application().context("application")?;

    let start = Instant::now();
    test.upgrade().context("upgrade")?;
    measurements.add("deploy: their upgrade, interrupted once", start.elapsed());

    test.grow().context("adding hosts")?;
    test.change_settings().context("settings")?;

    // The later runs need the inventory's signatures to survive this, and must update the local copy of the CA.
    test.lab.shell("raftsman pki rotate-ca && raftsman pki retire-ca --ignore-clients").context("CA rotation")?;

    test.shrink().context("removal")?;
    test.replace_node().context("reusing a removed host")
}

struct DeployTest<'a> {
    lab: &'a SshLab,
}

fn with_rack(host: &str) -> String {
    host.replace("roles:", "labels: { rack: r }, roles:")
}

impl DeployTest<'_> {
    fn write_file(&self, hosts: &[&str], settings: &str) -> Result<()> {
        let hosts: String = hosts.iter().map(|host| format!("- {{ {host} }}\n")).collect();
        let ssh = "ssh: { user: admin, identityFile: client, configFile: ssh_config }";
        self.lab.write("cluster.yaml", &format!("cluster: prod\n{ssh}\nhosts:\n{hosts}{TIMING}{settings}"))
    }

    fn ensure_untouched(&self) -> Result<()> {
        let files = self.lab.shell("find m? n? -name '*raftsman*'")?;
        ensure!(files.is_empty() && !self.lab.path("raftsman-pki").exists(), "something was written: {files}");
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
        self.lab.refused(DEPLOY, &expected)?;

        self.write_file(&[M1], "")?;
        // Byte 18 of an ELF file names its architecture.
        self.lab.shell("head -c 4096 raftsman >cut; { head -c 18 cut; printf '\\50\\0'; } >other")?;
        self.lab.refused(&format!("{DEPLOY} --binary other"), &["built for neither"])?;
        self.lab.refused(&format!("{DEPLOY} --binary cut"), &["m1: cut does not run there"])?;
        ensure_contains(&self.lab.shell(&format!("{DEPLOY} --dry-run"))?, &["m1: start (master, node"])?;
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
        (2..=3).try_for_each(|number| self.lab.on(number, &format!("mkdir -p {obstacle}")).map(drop))?;
        self.lab.refused(&deploy, &["m2: ", "m3: ", "run the command again"])?;
        (2..=3).try_for_each(|number| self.lab.on(number, &format!("rmdir {obstacle}")).map(drop))?;
        let output = self.lab.shell(&deploy)?;
        let elapsed = start.elapsed();
        ensure_contains(&output, &["m2: installed", "m3: installed", "all hosts are ready"])?;
        self.lab.shell("ip address add 10.0.0.254/24 dev bridge")?;
        self.lab.kubectl("wait --for=condition=Ready node/m1 node/m2 node/m3 --timeout=0")?;

        // An entry that no deployment has written must not remove anything.
        let forged = r#"{"data":{"n5":"{\"host\":{\"address\":\"192.0.2.5\"},\"signature\":\"\"}"}}"#;
        self.lab.kubectl(&format!("-n kube-system patch configmap raftsman-deploy --type merge -p '{forged}'"))?;
        let certificate = || self.lab.shell("grep client-certificate-data $KUBECONFIG");
        let before = certificate()?;
        let output = self.lab.shell(&format!("{deploy} 2>&1"))?;
        ensure_contains(&output, &["The cluster matches the file.", "ignoring n5 in the ConfigMap"])?;
        ensure!(certificate()? != before, "the administrator's certificate was not renewed");
        let modes = self.lab.on(2, "cd /etc/raftsman; stat -c %U:%a config.yaml pki/*.key | sort -u")?;
        ensure!(modes == "root:600\n", "keys and configuration are {modes}");
        Ok(elapsed)
    }

    /// One pod on each node, none of which may be evicted. A pod is ready unless it has the file /down.
    fn start_application(&self) -> Result<()> {
        self.lab.load_image()?;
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

        self.lab.write("web.yaml", &manifest)?;
        self.lab.kubectl("apply -f web.yaml")?;
        self.wait_for_healthy_pods(3)
    }

    fn wait_for_healthy_pods(&self, count: u32) -> Result<()> {
        self.lab
            .kubectl(&format!("wait pdb/web '--for=jsonpath={{.status.currentHealthy}}={count}' --timeout=90s"))
            .map(drop)
    }

    /// The machines whose service runs the upgraded binary.
    fn upgraded(&self) -> Result<Vec<u8>> {
        let size = std::fs::metadata(self.lab.path("next"))?.len().to_string();
        let mut upgraded = Vec::new();
        for number in 1..=3 {
            let running = self.lab.on(number, "stat -Lc %s /proc/$(cat /run/systemd/raftsman.pid)/exe || true")?;
            upgraded.extend((running.trim() == size).then_some(number));
        }
        Ok(upgraded)
    }

    fn upgrade(&self) -> Result<()> {
        let pods = self.lab.kubectl(PODS)?;
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let requests = scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    self.lab.shell("raftsman get deployment web; sleep 0.5")?;
                }
                anyhow::Ok(())
            });

            let upgraded = self.interrupted_upgrade();
            is_done.store(true, Ordering::Relaxed);
            upgraded.and(requests.join().ok().context("the client panicked")?.context("a request failed"))
        })?;

        ensure!(self.upgraded()? == [1, 2, 3], "not all hosts run the new binary");
        ensure!(self.lab.kubectl(PODS)? == pods, "a pod or container was replaced");
        Ok(())
    }

    fn interrupted_upgrade(&self) -> Result<()> {
        let mut first = self.lab.command(&format!("exec {UPGRADE}")).stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(first.stdout.take().context("no output")?).lines().map_while(Result::ok);
        let restarted = lines.find(|line| line.ends_with(": restarted"));
        first.kill()?;
        first.wait()?;
        let restarted = restarted.context("the first run restarted nothing")?;
        let host = restarted.split_whitespace().nth(2).unwrap_or_default();
        let output = self.lab.shell(UPGRADE)?;
        ensure!(!output.contains(&format!("{host} restarted")), "{host} was restarted twice: {output}");
        Ok(())
    }

    /// As a colleague who has only the cluster file, and who lists the new master first.
    fn grow(&self) -> Result<()> {
        self.lab.trust(5)?;
        self.lab.write("addon.yaml", "{ apiVersion: v1, kind: ConfigMap, metadata: { name: addon } }")?;
        self.write_file(&[M4, M1, M2, M3, N5], "manifests: [addon.yaml]")?;
        self.lab.shell("raftsman pki rotate-token-key")?;

        let output = self.lab.shell(&format!("{UPGRADE} --out colleague"))?;
        ensure_contains(&output, &["m4: added as member 4", "n5: ready"])?;
        ensure!(!output.contains("restarted"), "adding hosts restarted others: {output}");
        ensure!(!self.lab.path("colleague/ca").exists(), "a second CA was created");

        let members = self.lab.shell("raftsman members list --kubeconfig colleague/admin.kubeconfig")?;
        ensure!(members.contains("m4") && !members.contains("learner"), "{members}");

        let manifests = self.lab.on(4, "cat /var/lib/raftsman/manifests/cluster-file/*")?;
        ensure_contains(&manifests, &["name: addon"])?;
        self.lab.kubectl("wait --for=create configmap/addon --timeout=60s")?;

        let token_keys = |number| self.lab.on(number, "sha256sum </etc/raftsman/pki/sa.key");
        ensure!(token_keys(4)? == token_keys(1)?, "the new master has other service account keys");
        ensure_contains(&self.lab.on(5, "cat /etc/raftsman/config.yaml")?, &["name: m4"])?;
        ensure!(
            self.lab.on(5, "cd /etc/raftsman/pki; ls *.key* | grep -vx secrets.key")? == "host.key\n",
            "a node has CA keys"
        );

        self.lab.load_image()
    }

    fn change_settings(&self) -> Result<()> {
        let process = |number| self.lab.on(number, "cat /run/systemd/raftsman.pid");
        let n5 = N5.replace("zone: a", "rack: r");
        self.write_file(&[M4, M1, &with_rack(M2), M3, &n5], "")?;
        let before = [process(2)?, process(5)?];
        self.lab.refused(UPGRADE, &["the objects of the add-on addon.yaml", "--yes"])?;

        self.lab.kubectl("exec deployment/web -- touch /down")?;
        self.wait_for_healthy_pods(2)?;
        self.lab
            .refused(&format!("{UPGRADE} --yes --timeout 0s"), &["PodDisruptionBudget default/web has pods on m2"])?;
        ensure!(process(2)? == before[0], "m2 was restarted although the budget was used up");
        self.lab.kubectl("get pods -o name >pods")?;
        for pod in std::fs::read_to_string(self.lab.path("pods"))?.lines() {
            self.lab.kubectl(&format!("exec {pod} -- rm -f /down"))?;
        }
        self.wait_for_healthy_pods(3)?;

        self.lab.on(2, "touch /var/lib/broken")?;
        self.lab.refused(&format!("{UPGRADE} --yes --timeout 2s"), &["m2: not ready", "this machine is broken"])?;
        ensure!(process(5)? == before[1], "the rollout continued after a host did not come back");
        self.lab.on(2, "rm /var/lib/broken")?;

        self.lab.on(5, "echo podPidsLimit: 500 >>/etc/raftsman/config.yaml")?;
        self.lab.shell(&format!("{UPGRADE} --yes"))?;
        ensure_contains(&self.lab.on(5, "cat /etc/raftsman/config.yaml")?, &["podPidsLimit: 500"])?;
        let nodes = self.lab.kubectl("get nodes -l 'rack=r,!zone' -o name")?;
        ensure!(nodes == "node/m2\nnode/n5\n", "nodes with the new labels: {nodes}");
        let manifests = self.lab.on(1, "ls /var/lib/raftsman/manifests/cluster-file")?;
        ensure!(manifests.is_empty(), "manifests remain: {manifests}");
        self.wait_for_healthy_pods(3)
    }

    fn shrink(&self) -> Result<()> {
        let file = std::fs::read_to_string(self.lab.path("cluster.yaml"))?;
        self.lab.write("cluster.yaml", &file.replace(&format!("- {{ {M1} }}\n"), ""))?;
        let plan = self.lab.refused(UPGRADE, &["the plan removes m1", "--yes"])?;
        ensure_contains(&plan, &["m1: remove (drain, remove member 1"])?;
        self.lab.refused(&format!("{UPGRADE} --yes --timeout 0s"), &["m1: not drained", "disruption budget"])?;
        ensure_contains(&self.lab.kubectl("get pods -o wide")?, &["m1"])?;

        self.lab.kubectl(r#"patch pdb web --type merge -p '{"spec":{"minAvailable":2}}'"#)?;
        self.lab.on(1, &format!("install -D /dev/null {VOLUME_FILE}"))?;
        self.lab.shell(&format!("{UPGRADE} --yes"))?;
        self.wait_for_healthy_pods(3)?;
        let rest = self.lab.shell("raftsman members list; raftsman get nodes")?;
        ensure!(rest.split_whitespace().all(|word| word != "m1"), "m1 is still in the cluster: {rest}");
        ensure!(!self.lab.on(5, "cat /etc/raftsman/config.yaml")?.contains("m1"), "n5 still lists m1");
        let left = self.lab.on(1, "find /etc/raftsman /var/lib/raftsman /usr/local/bin/raftsman* -type f || true")?;
        let left: Vec<&str> = left.lines().filter(|file| !file.contains("backup")).collect();
        ensure!(left == [VOLUME_FILE], "files that the reset left: {left:?}");
        self.lab.on(1, "test ! -e /run/systemd/raftsman.pid")?;
        self.lab.kubectl("wait --for=delete configmap/addon --timeout=60s").map(drop)
    }

    /// Adds the reset machine as a node, and removes a node whose Node is already deleted.
    fn replace_node(&self) -> Result<()> {
        self.lab.write("n5.crt", &self.lab.on(5, "cat /etc/raftsman/pki/host.crt")?)?;
        self.lab.write("n5.key", &self.lab.on(5, "cat /etc/raftsman/pki/host.key")?)?;
        let as_n5 = "--kubeconfig /dev/null --server https://10.0.0.2:6443 --certificate-authority raftsman-pki/ca/ca.crt \
                     --client-certificate n5.crt --client-key n5.key get --raw /api";
        self.lab.on(5, "systemctl stop raftsman")?;
        self.lab.kubectl("delete node n5")?;
        self.lab.kubectl(as_n5)?;

        self.write_file(&[M4, &M1.replace("master, ", ""), &with_rack(M2), M3], "")?;
        ensure_contains(&self.lab.shell(&format!("{UPGRADE} --yes"))?, &["n5: removed", "m1: ready"])?;
        ensure!(self.lab.kubectl(as_n5).is_err(), "the removed node's certificate is still valid");
        self.lab.on(1, &format!("test -e {VOLUME_FILE} -a ! -e /etc/raftsman/pki/ca.key")).map(drop)
    }
}
