//! Pod spec features: user namespaces, env files, RuntimeClasses, host names and restart rules.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::{BUSYBOX, pod};
use anyhow::{Context, Result, ensure};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A pod manifest with extra fields in its spec.
fn pod_with(name: &str, command: &str, extra: &str) -> String {
    pod(name, command).replace("\"spec\":{", &format!("\"spec\":{{{extra},"))
}

fn normalize_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Two pods with `hostUsers: false` on one node: ID ranges, volume ownership, networking and ephemeral containers.
pub fn user_namespaces(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let host = c.dir().join("mapped");
    std::fs::create_dir_all(&host)?;
    c.k("create secret generic mapped --from-literal=word=sesame")?;
    c.apply(&format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: mapped}}
spec:
  hostUsers: false
  nodeName: n1
  terminationGracePeriodSeconds: 1
  securityContext: {{fsGroup: 2000}}
  volumes:
  - {{name: scratch, emptyDir: {{}}}}
  - {{name: host, hostPath: {{path: {host:?}}}}}
  - {{name: secret, secret: {{secretName: mapped, defaultMode: 256}}}}
  containers:
  - name: root
    image: {BUSYBOX}
    command: [sh, -c, "echo here > /host/made; echo served > /scratch/index.html; exec httpd -f -h /scratch"]
    readinessProbe: {{httpGet: {{port: 80}}, periodSeconds: 1}}
    securityContext: {{procMount: Unmasked}}
    volumeMounts: [{{name: scratch, mountPath: /scratch}}, {{name: host, mountPath: /host}}]
  - name: user
    image: {BUSYBOX}
    command: [sh, -c, "touch /scratch/own; exec sleep 1000"]
    readinessProbe: {{exec: {{command: [grep, sesame, /secret/word]}}, periodSeconds: 1}}
    securityContext: {{runAsUser: 1000}}
    volumeMounts: [{{name: scratch, mountPath: /scratch}}, {{name: secret, mountPath: /secret}}]
"#
    ))?;
    c.apply(&pod_with("beside", "exec sleep 1000", r#""hostUsers":false,"nodeName":"n1""#))?;
    c.k("wait --for=condition=Ready pod/mapped pod/beside --timeout=60s")?;

    let host_root_uid =
        |map: String| -> Result<u32> { Ok(map.split_whitespace().nth(1).context("no uid_map")?.parse()?) };
    let own = host_root_uid(c.k("exec mapped -c root -- cat /proc/1/uid_map")?)?;
    let other = host_root_uid(c.k("exec beside -- cat /proc/1/uid_map")?)?;
    ensure!(own.min(other) >= 65_536 && own.abs_diff(other) >= 65_536, "root is {own} and {other} on the host");

    let owners =
        normalize_whitespace(&c.k("exec mapped -c root -- stat -c %u:%g /host/made /scratch/index.html /scratch/own")?);
    ensure!(owners == "0:0 0:2000 1000:2000", "owners in a hostPath and an emptyDir: {owners}");
    ensure!(
        std::fs::metadata(host.join("made"))?.uid() == 0,
        "a file's owner on disk differs from its owner in the container"
    );

    ensure!(!c.k("exec mapped -c root -- cat /proc/1/mountinfo")?.contains(" /proc/"), "/proc is masked");
    let address = c.field("pod mapped", ".status.podIP")?;
    ensure!(c.k(&format!("exec beside -- wget -qO- http://{address}/"))? == "served\n", "from pod to pod");

    c.k(&format!("debug mapped -c look --profile=baseline --image={BUSYBOX} -- cat /proc/self/uid_map"))?;
    c.wait("an ephemeral container has the pod's ids", TIMEOUT, || {
        Ok(host_root_uid(c.k("logs mapped -c look")?)? == own)
    })?;

    let features = c.field("node n1", ".status.runtimeHandlers[*].features.userNamespaces")?;
    ensure!(features.starts_with("true"), "the node reports {features:?} for user namespaces");

    c.k("delete pod/mapped pod/beside secret/mapped --timeout=60s")?;
    Ok(std::fs::remove_dir_all(host)?)
}

/// An init container writes a variable to an env file, and `kubectl debug --target` sees it in the main container's
/// environment.
pub fn env_files_and_debugging(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: debugged}}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{{name: v, emptyDir: {{medium: Memory}}}}]
  initContainers:
  - {{name: tell, image: "{BUSYBOX}", command: [sh, -c, "echo \"WORD='sesame'\" > /v/env"], volumeMounts: [{{name: v, mountPath: /v}}]}}
  containers:
  - name: main
    image: {BUSYBOX}
    command: [sleep, "1000"]
    env: [{{name: OPEN, valueFrom: {{fileKeyRef: {{volumeName: v, path: env, key: WORD}}}}}}]
"#
    ))?;
    c.k("wait --for=condition=Ready pod/debugged --timeout=60s")?;

    c.k(&format!("debug debugged -c look --target=main --profile=baseline --image={BUSYBOX} -- cat /proc/1/environ"))?;
    c.wait("the target's variables are seen", TIMEOUT, || Ok(c.k("logs debugged -c look")?.contains("OPEN=sesame")))?;

    c.k("delete pod debugged --timeout=60s").map(drop)
}

/// Tests RuntimeClasses, `setHostnameAsFQDN` and the `RestartAllContainers` rule.
pub fn runtime_class_fqdn_and_restart_rules(c: &Cluster, _: &mut Measurements) -> Result<()> {
    for (name, handler) in [("plain", "runc"), ("boxed", "runsc")] {
        c.apply(&format!(
            "apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {{name: {name}}}\nhandler: {handler}"
        ))?;
    }

    let fqdn = r#""setHostnameAsFQDN":true,"subdomain":"sub""#;
    c.apply(&pod_with("named", "exec sleep 1000", &format!(r#""runtimeClassName":"plain",{fqdn}"#)))?;
    c.apply(&pod_with("boxed", "exec sleep 1000", r#""runtimeClassName":"boxed""#))?;
    c.apply(&pod_with("long", "exec sleep 1000", &format!(r#""hostname":"{}",{fqdn}"#, "h".repeat(40))))?;
    c.apply(&format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: restarted}}
spec:
  restartPolicy: Never
  volumes: [{{name: v, emptyDir: {{}}}}]
  initContainers:
  - {{name: count, image: "{BUSYBOX}", command: [sh, -c, "echo >> /v/rounds"], volumeMounts: [{{name: v, mountPath: /v}}]}}
  containers:
  - name: waits
    image: {BUSYBOX}
    command: [sh, -c, "touch /v/waits; test $(wc -l < /v/rounds) = 2 || exec sleep 1000"]
    volumeMounts: [{{name: v, mountPath: /v}}]
  - name: asks
    image: {BUSYBOX}
    command: [sh, -c, "until test -e /v/waits; do sleep 0.1; done; test $(wc -l < /v/rounds) = 2 || exit 42"]
    restartPolicy: Never
    restartPolicyRules: [{{action: RestartAllContainers, exitCodes: {{operator: In, values: [42]}}}}]
    volumeMounts: [{{name: v, mountPath: /v}}]
"#
    ))?;

    c.k("wait --for=condition=Ready pod/named --timeout=60s")?;
    let name = c.k("exec named -- uname -n")?;
    ensure!(name == "named.sub.default.svc.cluster.local\n", "the host name is {name}");

    for (pod, message) in [("boxed", "no runtime for \"runsc\" is configured"), ("long", "64 characters is the max")] {
        let selector = format!("involvedObject.name={pod},reason=FailedCreatePodSandBox");
        let events = || c.k(&format!("get events --field-selector={selector} -ojsonpath={{.items[*].message}}"));
        c.wait(&format!("an Event says: {message}"), TIMEOUT, || Ok(events()?.contains(message)))?;
        ensure!(c.field(&format!("pod {pod}"), ".status.phase")? == "Pending", "{pod} is not Pending");
    }

    c.wait("the pod succeeds after the restart", TIMEOUT, || {
        Ok(c.field("pod restarted", ".status.phase")? == "Succeeded")
    })?;
    let restarts = c.field("pod restarted", "..restartCount")?;
    ensure!(normalize_whitespace(&restarts) == "1 1 1", "restarts of its three containers: {restarts}");

    c.k("delete pod/named pod/boxed pod/long pod/restarted runtimeclass/plain runtimeclass/boxed --timeout=60s")
        .map(drop)
}
