//! Simulated command line users: each runs a sequence of commands that depend on one another.

use super::{Context, NAMESPACE, Workload};
use crate::lab::ApiResult;
use crate::record::{Request, RequestError, Stream};
use anyhow::Result;
use async_trait::async_trait;
use http::Method;
use std::time::Duration;

/// The CLI tries the next master if one accepts no connection within this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tool {
    /// kubectl, which uses the virtual IP.
    Kubectl,
    /// The raftsman CLI, which knows all masters and fails over between them.
    Raftsman,
}

struct Command {
    line: String,
    /// Its standard input.
    input: String,
}

pub(super) struct CliUser {
    name: &'static str,
    /// The pause between two commands.
    think_time: Duration,
    stream: Stream,
    tool: Tool,
    /// The commands of one round.
    commands: fn(u64) -> Vec<Command>,
}

pub(super) const KUBECTL: CliUser = CliUser {
    name: "kubectl",
    think_time: Duration::from_millis(1200),
    stream: Stream::Kubectl,
    tool: Tool::Kubectl,
    commands: kubectl_commands,
};

pub(super) const CLI: CliUser = CliUser {
    name: "raftsman CLI",
    think_time: Duration::from_millis(1500),
    stream: Stream::Cli,
    tool: Tool::Raftsman,
    commands: raftsman_commands,
};

fn kubectl_commands(round: u64) -> Vec<Command> {
    let name = format!("note-{round}");
    let command = |line: &str| Command { line: line.to_owned(), input: String::new() };
    vec![
        command(&format!("create configmap {name} --from-literal=round={round}")),
        command("get nodes"),
        command(&format!("label configmap {name} read=yes")),
        command("get pods -o wide"),
        command(&format!("get configmap {name} -o yaml")),
        command("get deployment,statefulset,job"),
        command(&format!("delete configmap {name}")),
    ]
}

fn raftsman_commands(round: u64) -> Vec<Command> {
    let name = format!("memo-{round}");
    let manifest =
        format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}, data: {{round: '{round}'}}}}");
    let command = |line: &str| Command { line: format!("{line} -n {NAMESPACE}"), input: String::new() };
    vec![
        Command { line: format!("create -f - -n {NAMESPACE}"), input: manifest },
        command(&format!("get configmap {name} -o yaml")),
        command("get pods -o wide"),
        command(&format!("delete configmap {name}")),
    ]
}

/// Whether a single master rejected a command of the raftsman CLI as unavailable. Only `create` can fail that way: the
/// CLI does not fail over a POST.
fn is_rejected_post(line: &str, error: &str) -> bool {
    let reasons = ["Error from server (ServiceUnavailable)", "Error from server (Timeout)"];
    line.starts_with("create ") && reasons.iter().any(|reason| error.contains(reason))
}

/// The master to which the raftsman CLI sends a POST now. The CLI does not print it, so this repeats its choice: the
/// first master in the kubeconfig that serves API discovery.
async fn post_target(c: &Context) -> Option<String> {
    for (index, name) in c.api.names().iter().enumerate() {
        let response = tokio::time::timeout(PROBE_TIMEOUT, c.api.request(index, Method::GET, "/api", None)).await;
        if matches!(response, Ok(ApiResult::Response(200, _))) {
            return Some(name.clone());
        }
    }
    None
}

impl CliUser {
    async fn run_one(&self, c: &Context, Command { line, input }: &Command) -> Result<String> {
        match self.tool {
            Tool::Kubectl => c.kubectl(line).await,
            Tool::Raftsman => c.cli_with(line, input).await,
        }
    }
}

#[async_trait]
impl Workload for CliUser {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn prepare(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let mut round = 0;
        while !c.is_stopped() {
            round += 1;
            for command in (self.commands)(round) {
                let at = c.now();
                let error = self.run_one(c, &command).await.err().map(|error| format!("{error:#}"));
                let stop = error.is_some();
                let duration = c.now().saturating_sub(at);

                let is_rejected = self.tool == Tool::Raftsman
                    && error.as_deref().is_some_and(|error| is_rejected_post(&command.line, error));
                let through = if is_rejected { post_target(c).await.unwrap_or_default() } else { String::new() };
                let error = error.map(RequestError::from_message);
                let request = Request { stream: self.stream, through, keep_alive_client: None, at, duration, error };
                c.record.lock().requests.push(request);

                c.think(self.think_time).await;
                // Later commands depend on this one.
                if stop || c.is_stopped() {
                    break;
                }
            }
        }

        Ok(())
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unavailable_response_to_create_is_attributed_to_a_master() {
        let unavailable = "Error from server (ServiceUnavailable): the disk does not respond";
        let commands = raftsman_commands(1);
        let attributed: Vec<bool> =
            commands.iter().map(|command| is_rejected_post(&command.line, unavailable)).collect();
        assert_eq!(attributed, [true, false, false, false]);
        assert!(!is_rejected_post("create -f -", "Error from server (AlreadyExists): memo-1"));
        assert!(!is_rejected_post("create -f -", "no master is reachable"));
    }
}
