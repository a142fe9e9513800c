//! Running pods: logs, exec, container lifecycle and agent restarts.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::concurrent::run_concurrently;
use crate::steps::counter_pod::CounterPod;
use crate::steps::output_watcher::OutputWatcher;
use crate::steps::{BUSYBOX, pod, terminal_script};
use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Tests run, logs, exec and describe, then times twenty pods from creation to Running.
pub fn pod_basics(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    run_concurrently(c, &[run_exec_and_describe, logs, shared_process_namespace])?;
    let mut watch = c
        .kubectl_command(&["get", "pods", "-w", "-ojsonpath={.metadata.name} {.status.phase}{\"\\n\"}"])
        .stdout(Stdio::piped())
        .spawn()?;
    let result = measure_startup(c, measurements, watch.stdout.take());
    watch.kill()?;
    watch.wait()?;
    result?;
    let names: Vec<String> = (0..20).map(|number| format!("quick-{number}")).collect();
    c.k(&format!("delete pod {} --grace-period=0 --force", names.join(" "))).map(drop)
}

fn run_exec_and_describe(c: &Cluster) -> Result<()> {
    c.kubectl(&[
        "run",
        "hello",
        &format!("--image={BUSYBOX}"),
        "--restart=Never",
        "--command",
        "--",
        "sh",
        "-c",
        "echo one; echo two >&2; trap exit TERM; while true; do sleep 0.1; done",
    ])?
    .ok()?;
    c.k("wait --for=condition=Ready pod/hello --timeout=60s")?;

    // stdout and stderr are separate pipes, with no order between them.
    c.wait("the log", TIMEOUT, || Ok(matches!(c.k("logs hello")?.as_str(), "one\ntwo\n" | "two\none\n")))?;
    ensure!(c.k("exec hello -- cat /etc/hostname")?.trim() == "hello", "the host name");
    ensure!(c.kubectl(&["exec", "hello", "--", "sh", "-c", "exit 7"])?.code == 7, "exec did not return the exit code");
    let echoed = c.kubectl_with(&["exec", "-i", "hello", "--", "cat"], "through and back")?.ok()?;
    ensure!(echoed == "through and back", "exec -i: {echoed}");

    let mut terminal = Command::new("script");
    let line = format!(
        "stty rows 31 cols 107; {} --kubeconfig {} exec -it hello -- sh -c '{}'",
        c.kubectl.display(),
        c.dir().join("admin.kubeconfig").display(),
        terminal_script("31 107")
    );
    let tty_output = terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::null()).output()?;
    let tty_output = String::from_utf8_lossy(&tty_output.stdout).into_owned();
    ensure!(
        tty_output.contains("/dev/pts") && tty_output.contains("31 107"),
        "expected a TTY with the size of the local terminal: {tty_output}"
    );

    c.wait("the pod's Events", TIMEOUT, || {
        let described = c.k("describe pod hello")?;
        let missing =
            ["Scheduled", "Pulled", "Created", "Started"].into_iter().find(|event| !described.contains(event));
        ensure!(missing.is_none(), "describe shows no {missing:?}: {described}");
        Ok(true)
    })?;

    c.k("delete pod hello --timeout=30s")?;
    Ok(())
}

/// Tests `logs` with `-f`, `--previous`, `--timestamps`, `--since-time` and `--since`.
fn logs(c: &Cluster) -> Result<()> {
    let script = "if test -e /kept/once; then echo second run; exec sleep 1000; fi; touch /kept/once; \
                  echo early; until test -e /kept/followed; do sleep 0.1; done; sleep 2; echo late; sleep 1; exit 1";
    let manifest = pod("logger", script)
        .replace("\"command\"", r#""volumeMounts":[{"name":"kept","mountPath":"/kept"}],"command""#)
        .replace("\"spec\":{", r#""spec":{"volumes":[{"name":"kept","emptyDir":{}}],"#);
    c.apply(&manifest)?;
    c.wait("the first line", TIMEOUT, || Ok(c.k("logs logger")?.starts_with("early\n")))?;

    let from = Instant::now();
    let mut follow = OutputWatcher::start(c.kubectl_command(&["logs", "-f", "logger"]))?;
    follow.wait(c, "logs -f has started", TIMEOUT, from, |line| line == "early")?;
    c.k("exec logger -- touch /kept/followed")?;
    follow.wait(c, "logs -f prints a new line", TIMEOUT, from, |line| line == "late")?;
    let status = follow.wait_for_exit(c, "logs -f ends when the container exits", TIMEOUT)?;
    let followed = follow.lines();
    ensure!(status.success() && followed == ["early", "late"], "logs -f printed {followed:?}, then {status}");

    c.wait("the second container instance", Duration::from_secs(60), || Ok(c.k("logs logger")? == "second run\n"))?;
    ensure!(c.k("logs logger --previous")? == "early\nlate\n", "logs --previous");

    let stamped = c.k("logs logger --previous --timestamps")?;
    let times: Vec<&str> = stamped.lines().filter_map(|line| line.split_once(' ')).map(|(time, _)| time).collect();
    let is_rfc3339 = |time: &&str| time.len() >= 20 && time.as_bytes().get(10) == Some(&b'T') && time.ends_with('Z');
    ensure!(times.len() == 2 && times.iter().all(is_rfc3339) && times.is_sorted(), "times: {stamped}");

    let late = times.last().copied().unwrap_or_default();
    ensure!(c.k(&format!("logs logger --previous --since-time={late}"))? == "late\n", "logs --since-time");
    ensure!(c.k("logs logger --since=1h")? == "second run\n", "logs --since, all of it");
    c.wait("no log line is newer than a second", TIMEOUT, || Ok(c.k("logs logger --since=1s")?.is_empty()))?;

    c.k("delete pod logger --timeout=30s").map(drop)
}

/// With `shareProcessNamespace`, the containers see each other's processes and PID 1 is the pause process.
fn shared_process_namespace(c: &Cluster) -> Result<()> {
    let manifest = pod("together", "exec sleep 1234").replace(
        "\"containers\":[",
        &format!(
            r#""shareProcessNamespace":true,"containers":[{{"name":"side","image":"{BUSYBOX}","command":["sleep","4321"]}},"#
        ),
    );
    c.apply(&manifest)?;
    c.k("wait --for=condition=Ready pod/together --timeout=30s")?;

    let first = c.k("exec together -c side -- cat /proc/1/comm")?;
    ensure!(first.trim() == "pause", "process 1 is {first:?}");
    let seen = c.k("exec together -c main -- ps -o args")?;
    ensure!(
        seen.contains("sleep 1234") && seen.contains("sleep 4321"),
        "the containers do not see each other's processes: {seen}"
    );

    c.k("delete pod together --timeout=30s").map(drop)
}

/// Creates twenty pods sequentially, timing each until a watch shows it Running.
fn measure_startup(c: &Cluster, measurements: &mut Measurements, watch_output: Option<ChildStdout>) -> Result<()> {
    let mut lines = BufReader::new(watch_output.context("no output")?).lines();
    for number in 0..20 {
        let name = format!("quick-{number}");
        let start = Instant::now();
        c.kubectl_with(&["create", "-f", "-"], &pod(&name, "sleep 1000"))?.ok()?;
        measurements.add("kubectl create of a pod", start.elapsed());
        let running = format!("{name} Running");
        while lines.next().context("the watch ended")?? != running {}
        measurements.add("kubectl create to Running in a watch, image present", start.elapsed());
    }
    Ok(())
}

/// Exit codes, back-off, the OOM killer, environment, emptyDir, hostPath, a readiness probe.
pub fn container_lifecycle(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&pod("fails", "exit 3").replace("\"spec\":{", "\"spec\":{\"restartPolicy\":\"Never\","))?;
    c.wait("Failed with 3", TIMEOUT, || {
        Ok(c.field("pod fails", ".status.phase")? == "Failed"
            && c.field("pod fails", ".status.containerStatuses[0].state.terminated.exitCode")? == "3")
    })?;

    c.apply(&pod("again", "exit 1"))?;
    c.wait("CrashLoopBackOff", Duration::from_secs(60), || Ok(c.k("get pod again")?.contains("CrashLoopBackOff")))?;

    let hog =
        pod("hog", "tail /dev/zero").replace("\"command\"", r#""resources":{"limits":{"memory":"32Mi"}},"command""#);
    c.apply(&hog)?;
    c.wait("OOMKilled", Duration::from_secs(60), || {
        let now = c.field("pod hog", ".status.containerStatuses[0].state.terminated.reason")?;
        let last = c.field("pod hog", ".status.containerStatuses[0].lastState.terminated.reason")?;
        Ok(now == "OOMKilled" || last == "OOMKilled")
    })?;

    c.apply(&format!(
        r#"
apiVersion: v1
kind: ConfigMap
metadata: {{name: settings}}
data: {{colour: blue, file: "in a file"}}
---
apiVersion: v1
kind: Secret
metadata: {{name: hidden}}
stringData: {{word: sesame}}
---
apiVersion: v1
kind: Pod
metadata: {{name: whole}}
spec:
  terminationGracePeriodSeconds: 1
  volumes:
  - {{name: scratch, emptyDir: {{}}}}
  - {{name: host, hostPath: {{path: /etc, type: Directory}}}}
  - {{name: files, configMap: {{name: settings}}}}
  containers:
  - name: writer
    image: {BUSYBOX}
    command: [sh, -c, "echo $COLOUR $WORD $ME > /scratch/output; sleep 1000"]
    env:
    - {{name: COLOUR, valueFrom: {{configMapKeyRef: {{name: settings, key: colour}}}}}}
    - {{name: WORD, valueFrom: {{secretKeyRef: {{name: hidden, key: word}}}}}}
    - {{name: ME, valueFrom: {{fieldRef: {{fieldPath: metadata.name}}}}}}
    volumeMounts: [{{name: scratch, mountPath: /scratch}}]
  - name: reader
    image: {BUSYBOX}
    command: [sleep, "1000"]
    readinessProbe: {{exec: {{command: [test, -s, /scratch/output]}}, periodSeconds: 1}}
    volumeMounts:
    - {{name: scratch, mountPath: /scratch}}
    - {{name: host, mountPath: /host, readOnly: true}}
    - {{name: files, mountPath: /files}}
"#
    ))?;

    c.k("wait --for=condition=Ready pod/whole --timeout=30s")?;
    ensure!(
        c.k("exec whole -c reader -- cat /scratch/output")?.trim() == "blue sesame whole",
        "environment and emptyDir"
    );
    ensure!(c.k("exec whole -c reader -- cat /files/file")?.trim() == "in a file", "a ConfigMap's file");
    ensure!(c.k("exec whole -c reader -- cat /host/hostname").is_ok(), "hostPath");

    c.k("delete pod fails again hog whole --timeout=40s")?;
    c.k("delete configmap/settings secret/hidden").map(drop)
}

/// SIGKILL of the agent stops no container. The restarted agent adopts them without a restart.
pub fn agent_killed(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let counter = CounterPod::start(c, "stays", "n1")?;
    c.kill_process("n1")?;
    c.host("start", "n1")?;
    counter.ensure_uninterrupted(c)?;
    c.k("delete pod stays --timeout=20s").map(drop)
}
