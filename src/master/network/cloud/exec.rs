//! Exec provider: runs a user-supplied program to manage routes.

use super::{CloudRoutes, NodeRoute, RouteResult};
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// `PROGRAM add|remove NODE RANGE ADDRESS`.
pub struct Exec {
    pub program: PathBuf,
}

#[derive(Debug, thiserror::Error)]
enum ExecError {
    #[error("{command_line}: timed out")]
    TimedOut { command_line: String },
    #[error("{command_line}: {source}")]
    Run { command_line: String, source: io::Error },
    #[error("{command_line}: {status}: {last_line}")]
    Failed {
        command_line: String,
        status: ExitStatus,
        /// Of its standard error.
        last_line: String,
    },
}

impl Exec {
    async fn call_each(&self, verb: &str, routes: &[NodeRoute]) -> Vec<RouteResult> {
        let mut results = Vec::new();
        for route in routes {
            results.push(self.call(verb, route).await.map_err(|error| Arc::new(error) as _));
        }
        results
    }

    async fn call(&self, verb: &str, route: &NodeRoute) -> Result<(), ExecError> {
        let NodeRoute { node, pods, address } = route;
        let command_line = format!("{} {verb} {node} {pods} {address}", self.program.display());
        let mut command = Command::new(&self.program);
        command.args([verb, node, &pods.to_string(), &address.to_string()]).stdin(Stdio::null()).kill_on_drop(true);

        match tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await {
            Err(_) => Err(ExecError::TimedOut { command_line }),
            Ok(Err(source)) => Err(ExecError::Run { command_line, source }),
            Ok(Ok(output)) if output.status.success() => Ok(()),
            Ok(Ok(output)) => {
                let stderr = String::from_utf8_lossy(&output.stderr);
                let last_line = stderr.trim().lines().last().unwrap_or("no output").to_owned();
                Err(ExecError::Failed { command_line, status: output.status, last_line })
            }
        }
    }
}

#[async_trait::async_trait]
impl CloudRoutes for Exec {
    async fn set(&self, routes: &[NodeRoute]) -> Vec<RouteResult> {
        self.call_each("add", routes).await
    }

    async fn remove(&self, routes: &[NodeRoute]) -> Vec<RouteResult> {
        self.call_each("remove", routes).await
    }

    fn needs_resync(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn calls_program_per_route_and_reports_failures() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("routes");
        let calls = dir.path().join("heard");

        let script =
            format!("#!/bin/sh\necho \"$@\" >> {}\n[ $2 != n2 ] || {{ echo no >&2; exit 3; }}\n", calls.display());
        std::fs::write(&program, script).unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();

        let route = |n: u8| NodeRoute {
            node: format!("n{n}"),
            pods: format!("10.244.{n}.0/24").parse().unwrap(),
            address: format!("10.0.0.{n}").parse().unwrap(),
        };
        let exec = Exec { program };

        let results = exec.set(&[route(1), route(2)]).await;
        assert!(results[0].is_ok() && results[1].as_ref().unwrap_err().to_string().ends_with("3: no"), "{results:?}");
        assert!(exec.remove(&[route(1)]).await[0].is_ok());

        let calls = std::fs::read_to_string(calls).unwrap();
        assert_eq!(
            calls,
            "add n1 10.244.1.0/24 10.0.0.1\nadd n2 10.244.2.0/24 10.0.0.2\nremove n1 10.244.1.0/24 10.0.0.1\n"
        );

        let none = Exec { program: "/nosuch/program".into() };
        assert!(none.set(&[route(1)]).await[0].as_ref().unwrap_err().to_string().contains("/nosuch/program add n1"));
    }
}
