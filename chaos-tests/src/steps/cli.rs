//! End-to-end steps for the raftsman CLI: kubectl's verbs, and automatic failover when a master is down.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::concurrent::run_concurrently;
use crate::steps::output_watcher::OutputWatcher;
use crate::steps::{BUSYBOX, IDLE_COMMAND, pod, terminal_script};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// apply, create, get, describe, logs, exec, scale, delete.
pub fn verbs(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let raftsman = |line: &str| c.raftsman(line)?.ok().with_context(|| format!("raftsman {line}"));
    c.raftsman_with("apply -f -", &pod("mine", &format!("echo hello; {IDLE_COMMAND}")))?.ok()?;
    c.k("wait --for=condition=Ready pod/mine --timeout=30s")?;

    ensure!(raftsman("get pods mine")?.contains("Running"), "get");
    ensure!(raftsman("get pod mine -o yaml")?.contains("kind: Pod"), "get -o yaml");
    ensure!(raftsman("get pods -A -o wide")?.contains("mine"), "get -A -o wide");
    ensure!(raftsman("describe pod mine")?.contains("Events"), "describe");
    c.wait("logs", WAIT_TIMEOUT, || Ok(raftsman("logs mine")? == "hello\n"))?;
    ensure!(raftsman("exec mine -- hostname")?.trim() == "mine", "exec");
    ensure!(c.raftsman("exec mine -- false")?.code == 1, "exec passes the exit code on");

    run_concurrently(c, &[terminal, objects, scaling, logs, describe])?;
    watch_table(c)?;
    images(c)?;

    raftsman("delete pod mine --grace-period=1")?;
    c.raftsman("get pod mine")?.expect_failure("not found").map(drop)
}

/// Tags an image and removes the tag again.
fn images(c: &Cluster) -> Result<()> {
    let listed = || c.raftsman("image ls")?.ok();
    c.raftsman(&format!("image tag {BUSYBOX} raftsman.local/named:1"))?.ok()?;
    ensure!(listed()?.contains("raftsman.local/named"), "image tag");
    c.raftsman("image rm raftsman.local/named:1")?.ok()?;
    let left = listed()?;
    ensure!(!left.contains("raftsman.local/named") && left.contains("raftsman.local/busybox"), "image rm: {left}");
    Ok(())
}

/// `exec -it` gets a TTY of the local terminal's size.
fn terminal(c: &Cluster) -> Result<()> {
    let line = format!(
        "stty rows 33 cols 111; KUBECONFIG={} {} exec -it mine -- sh -c '{}'",
        c.dir().join("admin.kubeconfig").display(),
        c.raftsman.display(),
        terminal_script("33 111")
    );
    let mut script = Command::new("script");
    let result = script.args(["-qec", &line, "/dev/null"]).stdin(Stdio::null()).output().context("script")?;
    let output = String::from_utf8_lossy(&result.stdout).into_owned();
    ensure!(output.contains("/dev/pts") && output.contains("33 111"), "exec -it shows {output}");
    Ok(())
}

/// `apply` reports what it did, `create` fails for an existing object, and `delete` accepts files and selectors.
fn objects(c: &Cluster) -> Result<()> {
    let with = |line: &str, input: &str| c.raftsman_with(line, input)?.ok().with_context(|| format!("raftsman {line}"));
    let map = |name: &str, value: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, labels: {{by: us}}}}\ndata: {{k: {value}}}\n"
        )
    };

    ensure!(with("apply -f -", &map("ours", "one"))?.trim() == "configmap/ours created", "apply");
    ensure!(with("apply -f -", &map("ours", "one"))?.trim() == "configmap/ours unchanged", "apply again");
    ensure!(with("apply -f -", &map("ours", "two"))?.trim() == "configmap/ours configured", "apply of another value");
    ensure!(c.field("configmap ours", ".data.k")? == "two", "the applied value is missing");

    c.raftsman_with("create -f -", &map("ours", "three"))?.expect_failure("already exists")?;
    ensure!(c.field("configmap ours", ".data.k")? == "two", "create changed an existing object");
    ensure!(with("create -f -", &map("theirs", "one"))?.trim() == "configmap/theirs created", "create");

    with("delete -f -", &map("theirs", "one"))?;
    c.kubectl(&["get", "configmap", "theirs"])?.expect_failure("NotFound")?;
    ensure!(c.field("configmap ours", ".data.k")? == "two", "delete -f deleted the wrong object");

    c.k("create configmap other")?;
    c.raftsman("delete configmaps -l by=us")?.ok()?;
    c.kubectl(&["get", "configmap", "ours"])?.expect_failure("NotFound")?;
    c.k("delete configmap other").context("delete -l deleted the wrong object").map(drop)
}

/// `scale`, with and without the `--current-replicas` precondition.
fn scaling(c: &Cluster) -> Result<()> {
    c.apply(&format!(
        r#"
apiVersion: v1
kind: ReplicationController
metadata: {{name: sized}}
spec:
  replicas: 1
  selector: {{app: sized}}
  template:
    metadata: {{labels: {{app: sized}}}}
    spec: {{terminationGracePeriodSeconds: 0, containers: [{{name: c, image: {BUSYBOX}, command: [sleep, "1000"]}}]}}
"#
    ))?;

    let replicas = || c.field("rc sized", ".spec.replicas");
    let output = c.raftsman("scale rc/sized --replicas=2")?.ok()?;
    ensure!(output.contains("sized scaled") && replicas()? == "2", "scale: {output}");

    c.raftsman("scale rc sized --current-replicas=5 --replicas=9")?
        .expect_failure("expected 5 replicas, there are 2")?;
    ensure!(replicas()? == "2", "scaled although the precondition failed");
    c.raftsman("scale rc sized --current-replicas=2 --replicas=3")?.ok()?;
    ensure!(replicas()? == "3", "not scaled although the precondition held");
    c.wait("three pods are ready", WAIT_TIMEOUT, || Ok(c.ready_pods("app=sized")?.len() == 3))?;

    c.raftsman("scale service/kubernetes --replicas=2")?.expect_failure("cannot be scaled")?;

    c.wait("describe shows the status and an Event", WAIT_TIMEOUT, || {
        let described = c.raftsman("describe rc sized")?.ok()?;
        ensure!(described.contains("3 current / 3 desired") && described.contains("SuccessfulCreate"), "{described}");
        Ok(true)
    })?;

    c.raftsman("delete rc sized")?.ok()?;
    c.wait("its pods are gone", WAIT_TIMEOUT, || Ok(c.k("get pods -l app=sized -oname")?.is_empty())).map(drop)
}

/// `logs` for one of several containers, for the previous attempt, and with `--tail`.
fn logs(c: &Cluster) -> Result<()> {
    let two = pod("lines", "for i in 1 2 3 4 5; do echo first $i; done; sleep 1000").replace(
        "\"containers\":[",
        &format!(
            r#""containers":[{{"name":"again","image":"{BUSYBOX}","command":["sh","-c","if test -e /kept/once; then echo second run; sleep 1000; fi; touch /kept/once; echo first run; exit 1"],"volumeMounts":[{{"name":"kept","mountPath":"/kept"}}]}},"#
        ),
    );
    c.apply(&two.replace("\"spec\":{", r#""spec":{"volumes":[{"name":"kept","emptyDir":{}}],"#))?;

    let wait_for_output = |line: &str, wanted: &str| {
        c.wait(&format!("raftsman {line}"), Duration::from_secs(60), || {
            let output = c.raftsman(line)?.ok()?;
            ensure!(output == wanted, "unexpected output {output:?}");
            Ok(true)
        })
    };
    wait_for_output("logs lines -c again", "second run\n")?;
    wait_for_output("logs lines -c again --previous", "first run\n")?;
    wait_for_output("logs lines -c main --tail=2", "first 4\nfirst 5\n")?;
    wait_for_output("logs lines main --tail=1", "first 5\n")?;

    c.raftsman("logs lines -c main --previous")?.expect_failure("previous")?;
    c.raftsman("logs lines -c none")?.expect_failure("none")?;

    // Search the logs of all pods in all namespaces; each line is prefixed with its source.
    wait_for_output("logs -A --grep ^first.[45]$", "[default/lines/main] first 4\n[default/lines/main] first 5\n")?;

    c.raftsman("delete pod lines --now")?.ok().map(drop)
}

/// `describe` for kinds other than pods.
fn describe(c: &Cluster) -> Result<()> {
    let cidr = c.field("node n1", ".spec.podCIDR")?;
    let cluster_ip = c.field("service myweb", ".spec.clusterIP")?;

    for (object, expected) in [
        ("node n1", vec![cidr, "Allocatable".to_owned(), c.address("n1")?, "Ready".to_owned()]),
        ("service myweb", vec![cluster_ip, "30001/TCP".to_owned(), "app=myweb".to_owned(), "8080/TCP".to_owned()]),
        ("rc myweb", vec!["app=myweb".to_owned(), "desired".to_owned(), "raftsman.local/tomcat-sample:1".to_owned()]),
    ] {
        let text = c.raftsman(&format!("describe {object}"))?.ok()?;
        let missing = expected.iter().find(|fragment| !text.contains(fragment.as_str()));
        ensure!(missing.is_none(), "describe {object} does not say {missing:?}: {text}");
    }

    Ok(())
}

/// `get -w` prints one continuous table with a single header.
fn watch_table(c: &Cluster) -> Result<()> {
    let start = Instant::now();
    let watch = OutputWatcher::start(c.raftsman_command("get pods -w"))?;
    watch.wait(c, "the first rows", WAIT_TIMEOUT, start, |line| line.starts_with("mine "))?;
    let from = Instant::now();
    c.apply(&pod("comes", IDLE_COMMAND))?;
    let row = |status: &'static str| move |line: &str| line.starts_with("comes ") && line.contains(status);
    watch.wait(c, "a row of the new pod", WAIT_TIMEOUT, from, row("Running"))?;
    c.raftsman("delete pod comes --now")?.ok()?;
    let headers = watch.lines().iter().filter(|line| line.starts_with("NAME ")).count();
    ensure!(headers == 1, "{headers} header lines: {:?}", watch.lines());
    Ok(())
}

/// `get -w` and `logs -f`, also of retained logs, continue while each master is killed once, and while each is partitioned.
pub fn survives_master_loss(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(&pod("talks", "i=0; while true; do i=$((i+1)); echo $i; sleep 0.1; done"))?;
    c.k("wait --for=condition=Ready pod/talks --timeout=30s")?;
    c.k("create configmap seen-first")?;

    let start = Instant::now();
    let logs = OutputWatcher::start(c.raftsman_command("logs -f talks"))?;
    let search = OutputWatcher::start(c.raftsman_command("logs -f talks --since 1m --limit 1000"))?;
    let watch = OutputWatcher::start(c.raftsman_command("get configmaps -w -o name"))?;
    watch.wait(c, "the watch has begun", WAIT_TIMEOUT, start, |line| line.ends_with("/seen-first"))?;
    search.wait(c, "the search has begun", WAIT_TIMEOUT, start, |line| line == "1")?;

    for master in c.masters() {
        check_master_loss(c, measurements, &logs, &watch, master, "killed")
            .with_context(|| format!("{master} was killed"))?;
    }
    for master in c.masters() {
        check_master_loss(c, measurements, &logs, &watch, master, "cut")
            .with_context(|| format!("{master} was cut off"))?;
    }

    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    watch
        .lines()
        .into_iter()
        .filter(|line| line.contains("/seen-"))
        .for_each(|line| *seen.entry(line).or_default() += 1);
    ensure!(seen.len() == 7, "not every object was seen: {seen:?}");
    // As with `kubectl -o name`, an object is printed when it is created and again when it is deleted.
    let wanted = |name: &String| if name.ends_with("/seen-first") { 1 } else { 2 };
    ensure!(seen.iter().all(|(name, times)| *times == wanted(name)), "not every event was seen once: {seen:?}");

    let numbers: Vec<u64> = logs.lines().iter().filter_map(|line| line.parse().ok()).collect();
    ensure!(
        numbers.iter().enumerate().all(|(at, number)| *number == at as u64 + 1),
        "log lines were duplicated or lost"
    );

    let last = numbers.len().to_string();
    search.wait(c, "the search of retained logs has caught up", WAIT_TIMEOUT, start, |line| line == last)?;
    let searched_lines = search.lines();
    ensure!(
        searched_lines.iter().zip(1..).all(|(line, number)| line.parse() == Ok(number)),
        "the search printed {searched_lines:?}"
    );

    c.k("delete configmap seen-first")?;
    c.k("delete pod talks --timeout=30s").map(drop)
}

fn check_master_loss(
    c: &Cluster,
    measurements: &mut Measurements,
    logs: &OutputWatcher,
    watch: &OutputWatcher,
    master: &str,
    fault: &str,
) -> Result<()> {
    let other = c.masters().into_iter().find(|other| *other != master).context("one master")?;
    let name = format!("seen-{fault}-{master}");
    let path = format!("configmap/{name}");
    let at = |line: &str| {
        let args: Vec<&str> = line.split_whitespace().collect();
        c.kubectl_at(other, &args)?.ok().with_context(|| format!("kubectl {line} through {other}"))
    };

    let start = Instant::now();
    if fault == "cut" {
        c.host("cut", master)?
    } else {
        c.kill_process(master)?
    }

    let result = (|| {
        c.wait("another master responds", WAIT_TIMEOUT, || match at(&format!("create configmap {name}")) {
            // The object was created, but the response was lost.
            Err(error) if format!("{error:#}").contains("already exists") => Ok(true),
            created => created.map(|_| true),
        })?;
        let seen = watch.wait(c, "the watch continues", WAIT_TIMEOUT, start, |line| line == path)?;
        measurements.add(&format!("master {fault} to the next event of get -w"), seen - start);

        // Read the pod's current line separately: lines already in flight when the master went down prove nothing.
        let now: u64 = at("logs talks --tail=1")?.trim().parse().context("the pod's last line")?;
        let later = |line: &str| line.parse().is_ok_and(|number: u64| number > now);
        logs.wait(c, &format!("a line after {now}"), WAIT_TIMEOUT, start, later)?;

        let from = Instant::now();
        at(&format!("delete configmap {name}"))?;
        watch.wait(c, "the watch sees the deletion", WAIT_TIMEOUT, from, |line| line == path).map(drop)
    })();

    let healed = c.host(if fault == "cut" { "heal" } else { "start" }, master);
    result?;
    healed?;
    c.wait_for_masters(&[master])
}
