//! A DaemonSet whose pods print numbered lines and are deleted in turn. `raftsman logs` searches for the lines while a
//! node is lost, and at the end of the run.

use super::{CLI_TIMEOUT, Context, NAMESPACE, Workload};
use crate::record::{FaultSpan, LogSearch};
use crate::steps::BUSYBOX;
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The DaemonSet's name, and the prefix of its files in the shared directory.
pub(super) const NAME: &str = "numbered";
const DELETE_INTERVAL: Duration = Duration::from_secs(10);
const FAULT_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct NumberedLines;

/// A pod records a line in the shared directory only after it has printed it.
fn manifest(c: &Context) -> String {
    let (dir, nodes) = (c.log_dir.dir().display(), c.cluster.nodes().join(", "));
    format!(
        r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: {NAME}}}
spec:
  selector: {{matchLabels: {{app: {NAME}}}}}
  template:
    metadata: {{labels: {{app: {NAME}}}}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{nodes}]}}]}}]
      volumes: [{{name: podlogs, hostPath: {{path: {dir}}}}}]
      containers:
      - name: c
        image: {BUSYBOX}
        env: [{{name: NODE, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}]
        volumeMounts: [{{name: podlogs, mountPath: /podlogs}}]
        command:
        - sh
        - -c
        - |
          instance=$(cat /proc/sys/kernel/random/uuid)
          n=0
          while true; do
            n=$((n+1))
            echo "line $instance $n" || exit 1
            read up rest < /proc/uptime
            echo "$up $NODE $instance $n" >> /podlogs/{NAME}-$NODE
            sleep 0.2
          done
"#
    )
}

/// Counts the lines that end with `line INSTANCE NUMBER`. What precedes that is the prefix that names the pod.
pub(super) fn count_lines(output: &str) -> BTreeMap<(String, u64), usize> {
    let mut found: BTreeMap<_, usize> = BTreeMap::new();
    for line in output.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        if let [.., "line", instance, number] = fields[..]
            && let Ok(number) = number.parse::<u64>()
        {
            *found.entry((instance.to_owned(), number)).or_default() += 1;
        }
    }
    found
}

/// Keeps the output of a failed search too: the command fails after its output if a host did not respond.
async fn search(c: &Context, fault: Option<usize>) -> Result<()> {
    let line = format!("logs -n {NAMESPACE} -l app={NAME} --grep ^line --tail=-1");
    let mut command = tokio::process::Command::from(c.cluster.raftsman_command(&line));
    let at = c.now();
    let (found, error) = match tokio::time::timeout(CLI_TIMEOUT, command.kill_on_drop(true).output()).await {
        Ok(output) => {
            let output = output.context("raftsman logs")?;
            let error = (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).trim().to_owned());
            (count_lines(&String::from_utf8_lossy(&output.stdout)), error)
        }
        Err(_) => (BTreeMap::new(), Some(format!("timed out after {} s", CLI_TIMEOUT.as_secs()))),
    };
    let search = LogSearch { at, ended: c.now(), fault, found, error };
    c.record.lock().log_searches.push(search);
    Ok(())
}

/// Whether the fault has taken a node down and is not healed yet.
fn is_current_node_loss(span: &FaultSpan) -> bool {
    let is_injected = span.injected > span.started && span.healed.is_none();
    span.kind == "host-loss" && is_injected && span.targets.iter().any(|host| host.starts_with('n'))
}

async fn search_during_node_losses(c: &Context) -> Result<()> {
    let mut searched = BTreeSet::new();
    while !c.is_stopped() {
        let is_new = |(index, span): (usize, &FaultSpan)| is_current_node_loss(span) && searched.insert(index);
        let fault = c.record.lock().faults.iter().enumerate().position(is_new);
        match fault {
            Some(_) => search(c, fault).await?,
            None => c.pause(FAULT_POLL_INTERVAL).await,
        }
    }
    Ok(())
}

async fn delete_pods_in_turn(c: &Context) {
    for node in c.cluster.nodes().into_iter().cycle() {
        c.pause(DELETE_INTERVAL).await;
        if c.is_stopped() {
            return;
        }
        // The request may fail during a fault. Other workloads check the API's availability.
        let _ =
            c.kubectl(&format!("delete pod -l app={NAME} --field-selector=spec.nodeName={node} --wait=false")).await;
    }
}

#[async_trait]
impl Workload for NumberedLines {
    fn name(&self) -> &'static str {
        "numbered log lines"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.apply(manifest(c)).await?;
        c.kubectl(&format!("rollout status daemonset/{NAME} --timeout=120s --request-timeout=0")).await.map(drop)
    }

    async fn run(&self, c: &Context) -> Result<()> {
        tokio::join!(search_during_node_losses(c), delete_pods_in_turn(c)).0
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        search(c, None).await?;
        let files = c.log_dir.read(c.uptime()).into_iter().filter(|(file, _)| file.starts_with(NAME));
        c.record.lock().numbered_lines = files.flat_map(|(_, lines)| lines).collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_numbered_lines_behind_any_prefix() {
        let found =
            count_lines("[pod/numbered-x/c] line a 1\nline a 2\nchaos/numbered-x line a 2\nline a x\nother a 3\n");
        assert_eq!(found, BTreeMap::from([(("a".to_owned(), 1), 1), (("a".to_owned(), 2), 2)]));
    }
}
