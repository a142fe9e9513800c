//! Streaming commands of the raftsman CLI: `get -w` on the registers, and `logs -f` on a pod that counts.

use super::{Context, NAMESPACE, Workload};
use crate::record::{OutputLine, StreamingCommand};
use crate::steps::BUSYBOX;
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

/// The counting pod, and the node that it stays on through all faults.
const POD: &str = "teller";
const NODE: &str = "n1";
/// The delay before a command that exited is restarted.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Prints each change of a register on its own line.
const CHANGE_FORMAT: &str = r#"jsonpath={.metadata.resourceVersion} {.metadata.name} {.data.v}{"\n"}"#;

pub(super) struct Streaming;

fn counter_pod() -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {POD}, labels: {{app: {POD}}}}}
spec:
  nodeName: {NODE}
  terminationGracePeriodSeconds: 0
  tolerations: [{{operator: Exists}}]
  containers:
  - name: c
    image: {BUSYBOX}
    command:
    - sh
    - -c
    - instance=$(cat /proc/sys/kernel/random/uuid); i=0; while true; do i=$((i+1)); echo "$instance $i"; sleep 0.3; done
"#
    )
}

/// Parses `REVISION NAME VALUE`.
fn parse_change(line: &str) -> Option<OutputLine> {
    let mut fields = line.split(' ');
    let revision = fields.next()?.parse().ok()?;
    Some(OutputLine::Change { revision, key: fields.next()?.to_owned(), value: fields.next()?.parse().ok()? })
}

/// Parses `INSTANCE NUMBER`.
fn parse_log_line(line: &str) -> Option<OutputLine> {
    let (instance, number) = line.split_once(' ')?;
    Some(OutputLine::LogLine { instance: instance.to_owned(), number: number.parse().ok()? })
}

/// Runs the command repeatedly. Each invocation becomes one entry in the record.
async fn follow(c: &Context, host: &str, args: &[&str], parse: fn(&str) -> Option<OutputLine>) -> Result<()> {
    let command_line = format!("raftsman {}", args.get(..2).unwrap_or(args).join(" "));
    while !c.is_closed() {
        let mut command = tokio::process::Command::from(c.cluster.raftsman_command(""));
        command.args(args).args(["-n", NAMESPACE]).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().context("raftsman")?;

        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        let mut lines = BufReader::new(stdout.context("no stdout")?).lines();
        let mut entry =
            StreamingCommand { command: command_line.clone(), host: host.to_owned(), ..StreamingCommand::default() };

        loop {
            match tokio::time::timeout(Duration::from_millis(200), lines.next_line()).await {
                Ok(Ok(Some(line))) if line.is_empty() => {}
                Ok(Ok(Some(line))) => entry.output.push(parse(&line).unwrap_or(OutputLine::Unexpected(line))),
                Ok(_) => {
                    let mut message = String::new();
                    if let Some(mut stderr) = stderr {
                        // Best effort: keep whatever could be read.
                        let _ = stderr.read_to_string(&mut message).await;
                    }

                    let status = child.wait().await.context("raftsman")?;
                    entry.ended = Some((c.now(), format!("{status}: {}", message.trim())));
                    break;
                }
                Err(_) if c.is_closed() => break,
                Err(_) => {}
            }
        }

        c.record.lock().streaming_commands.push(entry);
        tokio::time::sleep(RESTART_DELAY).await;
    }

    Ok(())
}

#[async_trait]
impl Workload for Streaming {
    fn name(&self) -> &'static str {
        "get -w and logs -f"
    }

    fn is_watcher(&self) -> bool {
        true
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.apply(counter_pod()).await?;
        let wait = format!("wait --for=condition=Ready pod/{POD} --timeout=60s --request-timeout=0");
        c.kubectl(&wait).await.map(drop)
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let watch = ["get", "-w", "configmaps", "-l", "chaos=register", "--watch-only", "-o", CHANGE_FORMAT];
        let logs = ["logs", "-f", POD, "--tail=1"];
        let (watched, logged) =
            tokio::join!(follow(c, "", &watch, parse_change), follow(c, NODE, &logs, parse_log_line));
        watched.and(logged)
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_lines_and_rejects_others() {
        let key = "r-1".to_owned();
        assert_eq!(parse_change("52 r-1 7"), Some(OutputLine::Change { revision: 52, key, value: 7 }));
        assert_eq!(parse_change("error: no"), None);
        assert_eq!(parse_log_line("ab-c 12"), Some(OutputLine::LogLine { instance: "ab-c".to_owned(), number: 12 }));
        assert_eq!(parse_log_line("ab-c"), None);
    }
}
