//! Simulated command line users: each runs a sequence of commands that depend on one another.

use super::{Context, NAMESPACE, Workload};
use crate::record::Stream;
use anyhow::Result;
use async_trait::async_trait;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tool {
    /// kubectl, which uses the virtual IP.
    Kubectl,
    /// The raftsman CLI, which knows all masters and fails over between them.
    Raftsman,
}

/// A command line and its stdin.
type Command = (String, String);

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
    let command = |line: &str| (line.to_owned(), String::new());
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
    let command = |line: &str| (format!("{line} -n {NAMESPACE}"), String::new());
    vec![
        (format!("create -f - -n {NAMESPACE}"), manifest),
        command(&format!("get configmap {name} -o yaml")),
        command("get pods -o wide"),
        command(&format!("delete configmap {name}")),
    ]
}

impl CliUser {
    async fn run_one(&self, c: &Context, (line, input): &Command) -> Result<String> {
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
                c.record_request(self.stream, "", at, error);
                c.pause(self.think_time).await;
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
