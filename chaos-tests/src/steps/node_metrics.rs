//! A node reports a real container's CPU, memory, traffic, probes and volumes.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const POD: &str = r#"pod="e2emeasured""#;
const MIB: f64 = 1_048_576.0;

/// The container writes 4 MiB to a volume in memory, creates an interface whose name must be escaped, and spins.
fn manifest() -> String {
    format!(
        r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: e2emeasured}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: e2emeasured}}
spec:
  nodeSelector: {{kubernetes.io/hostname: n1}}
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: "{BUSYBOX}"
    command:
    - sh
    - -ec
    - |
      head -c 4194304 /dev/zero > /memory/file
      ip link add 'a"}}\b' type bridge
      touch /data/ready
      while :; do :; done
    securityContext: {{capabilities: {{add: [NET_ADMIN]}}}}
    resources: {{limits: {{cpu: 200m, memory: 32Mi}}}}
    readinessProbe: {{exec: {{command: [test, -e, /data/ready]}}, periodSeconds: 1, timeoutSeconds: 10}}
    volumeMounts: [{{name: data, mountPath: /data}}, {{name: memory, mountPath: /memory}}]
  volumes:
  - {{name: data, persistentVolumeClaim: {{claimName: e2emeasured}}}}
  - {{name: memory, emptyDir: {{medium: Memory}}}}
"#
    )
}

fn get(c: &Cluster, path: &str) -> Result<String> {
    c.k(&format!("get --raw /api/v1/nodes/n1/proxy/{path}"))
}

/// Checks that the first series of each metric that has the label has at least the given value.
fn expect(c: &Cluster, path: &str, series: &[(&str, &str, f64)]) -> Result<()> {
    let check = || {
        let text = get(c, path)?;
        for (name, label, minimum) in series {
            let line = text.lines().find(|line| line.split(['{', ' ']).next() == Some(name) && line.contains(label));
            let line = line.with_context(|| format!("no {name} with {label}"))?;
            let (_, sample) = line.rsplit_once("} ").or(line.split_once(' ')).context("a line without a value")?;
            let value: f64 = sample.split(' ').next().unwrap_or_default().parse()?;
            ensure!(value >= *minimum, "less than {minimum}: {line}");
        }

        Ok(true)
    };

    c.wait(&format!("/{path} has the expected series"), TIMEOUT, check).map(drop)
}

pub fn of_a_pod(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&manifest())?;
    c.k("wait --for=condition=Ready pod/e2emeasured --timeout=120s")?;

    let usage =
        [("container_cpu_usage_seconds_total", POD, 0.01), ("container_memory_working_set_bytes", POD, 4.0 * MIB)];
    let cadvisor = [
        ("container_cpu_cfs_throttled_periods_total", POD, 1.0),
        ("container_spec_memory_limit_bytes", POD, 32.0 * MIB),
        ("container_threads", POD, 1.0),
        ("container_network_receive_bytes_total", r#"pod="e2emeasured",interface="eth0"}"#, 0.0),
        ("container_network_receive_bytes_total", r#"pod="e2emeasured",interface="a\"}\\b"}"#, 0.0),
    ];
    expect(c, "metrics/cadvisor", &[usage.as_slice(), &cadvisor].concat())?;
    expect(c, "metrics/resource", &[usage[0], usage[1], ("pod_memory_working_set_bytes", POD, 4.0 * MIB)])?;
    expect(c, "metrics/probes", &[("prober_probe_total", POD, 1.0)])?;

    let kubelet = [
        ("kubelet_volume_stats_capacity_bytes", r#"persistentvolumeclaim="e2emeasured""#, MIB),
        ("kubelet_running_pods", "", 1.0),
        ("rest_client_requests_total", r#"code="201""#, 1.0),
        ("coredns_cache_misses_total", "", 0.0),
    ];
    expect(c, "metrics", &kubelet)?;

    c.wait("the summary has the pod's volumes", TIMEOUT, || {
        let summary: Value = serde_json::from_str(&get(c, "stats/summary")?)?;
        ensure!(summary["node"]["fs"]["capacityBytes"].as_u64() > Some(0), "{}", summary["node"]);

        let pod = summary.list("pods").iter().find(|pod| pod.text("podRef.name") == "e2emeasured");
        let pod = pod.context("the pod is missing")?;
        ensure!(pod["volume"][0].text("pvcRef.name") == "e2emeasured", "{pod}");
        ensure!(pod["volume"][1]["usedBytes"] == 4 << 20, "{pod}");
        ensure!(pod["ephemeral-storage"]["usedBytes"].as_u64().is_some_and(|used| used < 4 << 20), "{pod}");
        Ok(true)
    })?;

    c.k("delete pod/e2emeasured pvc/e2emeasured --timeout=60s")?;
    c.wait("the pod's series end", TIMEOUT, || Ok(!get(c, "metrics/cadvisor")?.contains(POD)))?;
    c.wait("the volume is deleted", TIMEOUT, || Ok(!c.k("get pv")?.contains("e2emeasured"))).map(drop)
}
