//! A DaemonSet whose pods print numbered lines and are deleted in turn. `raftsman logs` searches for the lines while a
//! node is lost, and at the end of the run.

use super::{CLI_TIMEOUT, Context, Workload};
use crate::checks::require_retained;
use crate::record::{FaultSpan, LogSearch};
use crate::steps::BUSYBOX;
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use std::collections::BTreeMap;
use std::time::Duration;

/// The DaemonSet's name, and the prefix of its files in the shared directory.
pub(super) const NAME: &str = "numbered";
/// Retention is shared among namespaces, so the other workloads' pods cannot displace the lines in this one.
pub(super) const NAMESPACE: &str = "chaos-logs";
const DELETE_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the last lines may take to become searchable, even on an overloaded machine.
const FINAL_SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct NumberedLines;

/// A pod records a line in the shared directory only after it has printed it.
fn manifest(c: &Context) -> String {
    let dir = c.log_dir.dir().display();
    let nodes = c.cluster.nodes().join(", ");
    let run = c.log_dir.name();

    format!(
        r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: {NAME}, namespace: {NAMESPACE}}}
spec:
  selector: {{matchLabels: {{app: {NAME}}}}}
  template:
    metadata: {{labels: {{app: {NAME}, run: {run}}}}}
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

/// Finds the lines that end with `line INSTANCE NUMBER`. What precedes that is the prefix that names the pod.
pub(super) fn parse_lines(output: &str) -> BTreeMap<String, Vec<u64>> {
    let mut numbers_by_instance: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for line in output.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        if let [.., "line", instance, number] = fields[..]
            && let Ok(number) = number.parse::<u64>()
        {
            numbers_by_instance.entry(instance.to_owned()).or_default().push(number);
        }
    }

    numbers_by_instance.values_mut().for_each(|numbers| numbers.sort_unstable());
    numbers_by_instance
}

/// Whether a failed command has searched all copies. Nodes and the sink hold none, and a damaged copy is lost rather than late.
fn has_searched_all_copies(stderr: &str) -> bool {
    let names = |line: &str, host: &str| line.contains(&format!("lines of {host}")) && line.contains(" may be missing");
    let is_harmless =
        |line: &str| names(line, "n") || names(line, "sink ") || line.contains("skipped unreadable records");
    !stderr.is_empty() && stderr.lines().all(is_harmless)
}

/// Keeps the output of a failed search too: the command fails after its output if a host did not respond.
async fn search(c: &Context, fault: Option<usize>) -> Result<LogSearch> {
    // The hosts retain the lines of earlier runs too.
    let line = format!("logs -n {NAMESPACE} -l run={} --text line", c.log_dir.name());
    let mut command = tokio::process::Command::from(c.cluster.raftsman_command(&line));

    let at = c.now();
    let Ok(output) = tokio::time::timeout(CLI_TIMEOUT, command.kill_on_drop(true).output()).await else {
        let error = Some(format!("timed out after {} s", CLI_TIMEOUT.as_secs()));
        return Ok(LogSearch { at, ended: c.now(), fault, error, ..LogSearch::default() });
    };

    let output = output.context("raftsman logs")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    let is_complete = output.status.success() || (fault.is_some() && has_searched_all_copies(stderr.trim()));
    let error = (!is_complete).then(|| format!("{}: {}", output.status, stderr.trim()));
    Ok(LogSearch { at, ended: c.now(), fault, found: parse_lines(&String::from_utf8_lossy(&output.stdout)), error })
}

/// Whether the fault has taken a node down and is not healed yet.
fn is_current_node_loss(span: &FaultSpan) -> bool {
    let is_injected = span.injected > span.started && span.healed.is_none();
    span.kind == "host-loss" && is_injected && span.targets.iter().any(|host| host.starts_with('n'))
}

/// A node loss during which no search has reached all masters yet.
fn unsearched_node_loss(c: &Context) -> Option<usize> {
    let record = c.record.lock();
    let is_searched = |index| record.log_searches.iter().any(|one| one.fault == Some(index) && one.error.is_none());
    record.faults.iter().enumerate().position(|(index, span)| is_current_node_loss(span) && !is_searched(index))
}

/// Records a search. It replaces an earlier attempt for the same fault, unless that found a duplicate.
fn record_search(c: &Context, search: LogSearch) {
    let mut record = c.record.lock();
    record.log_searches.retain(|earlier| earlier.fault != search.fault || earlier.duplicate().is_some());
    record.log_searches.push(search);
}

async fn search_during_node_losses(c: &Context) -> Result<()> {
    while !c.is_stopped() {
        if let Some(index) = unsearched_node_loss(c) {
            record_search(c, search(c, Some(index)).await?);
        }
        c.pause(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Runs kubectl in the DaemonSet's namespace: the last `-n` counts.
async fn kubectl(c: &Context, line: &str) -> Result<String> {
    c.kubectl(&format!("-n {NAMESPACE} {line}")).await
}

async fn delete_pods_in_turn(c: &Context) {
    for node in c.cluster.nodes().into_iter().cycle() {
        c.pause(DELETE_INTERVAL).await;
        if c.is_stopped() {
            return;
        }
        let line = format!("delete pod -l app={NAME} --field-selector=spec.nodeName={node} --wait=false");
        // The request may fail during a fault. Other workloads check the API's availability.
        let _ = kubectl(c, &line).await;
    }
}

#[async_trait]
impl Workload for NumberedLines {
    fn name(&self) -> &'static str {
        "numbered log lines"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        kubectl(c, &format!("create namespace {NAMESPACE}")).await?;
        c.cli_with(&format!("apply -n {NAMESPACE} -f -"), &manifest(c)).await?;
        kubectl(c, &format!("rollout status daemonset/{NAME} --timeout=120s --request-timeout=0")).await.map(drop)
    }

    async fn run(&self, c: &Context) -> Result<()> {
        tokio::join!(search_during_node_losses(c), delete_pods_in_turn(c)).0
    }

    /// Reads what was printed until now, and searches until all of that is found.
    async fn finish(&self, c: &Context) -> Result<()> {
        let files = c.log_dir.read(c.uptime()).into_iter().filter(|(file, _)| file.starts_with(NAME));
        c.record.lock().numbered_lines = files.flat_map(|(_, lines)| lines).collect();

        c.sample_until(FINAL_SEARCH_TIMEOUT, POLL_INTERVAL, || finds_all(c), |is_complete: &bool| *is_complete)
            .await
            .map(drop)
    }
}

/// Records a search, and returns whether it found every line that must be retained.
async fn finds_all(c: &Context) -> Result<bool> {
    let search = search(c, None).await?;
    let is_complete = require_retained(&c.record.lock(), &search).is_ok();

    record_search(c, search);
    Ok(is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_numbered_lines_behind_any_prefix() {
        let parsed =
            parse_lines("[pod/numbered-x/c] line a 2\nline a 1\nchaos/numbered-x line a 2\nline a x\nother a 3\n");
        assert_eq!(parsed, BTreeMap::from([("a".to_owned(), vec![1, 2, 2])]));
    }

    #[test]
    fn a_search_is_incomplete_without_a_master() {
        let missing = |host: &str| format!("error: lines of {host} may be missing: no response within 2 s\n");
        assert!(has_searched_all_copies(&(missing("n1") + &missing("n3") + &missing("sink chaos"))));
        for other in [missing("m2"), "error: no master responded\n".to_owned()] {
            assert!(!has_searched_all_copies(&(missing("n1") + &other)), "{other}");
        }
        assert!(!has_searched_all_copies(""));
        assert!(has_searched_all_copies("error: lines of m1 may be missing: skipped unreadable records of stream x"));
    }
}
