//! Exec provider: runs a user-supplied program to manage routes.

use super::{CloudRoutes, NodeRoute};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// `PROGRAM add|remove NODE RANGE ADDRESS`.
pub struct Exec {
    pub program: PathBuf,
}

impl Exec {
    async fn call_each(&self, verb: &str, routes: &[NodeRoute]) -> Vec<Result<(), String>> {
        let mut results = Vec::new();
        for route in routes {
            results.push(self.call(verb, route).await);
        }
        results
    }

    async fn call(&self, verb: &str, route: &NodeRoute) -> Result<(), String> {
        let NodeRoute { node, pods, address } = route;
        let command_line = format!("{} {verb} {node} {pods} {address}", self.program.display());
        let mut command = Command::new(&self.program);
        command.args([verb, node, &pods.to_string(), &address.to_string()]).stdin(Stdio::null()).kill_on_drop(true);

        match tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await {
            Err(_) => Err(format!("{command_line}: timed out")),
            Ok(Err(error)) => Err(format!("{command_line}: {error}")),
            Ok(Ok(output)) if output.status.success() => Ok(()),
            Ok(Ok(output)) => {
                let stderr = String::from_utf8_lossy(&output.stderr);
                Err(format!(
                    "{command_line}: {}: {}",
                    output.status,
                    stderr.trim().lines().last().unwrap_or("no output")
                ))
            }
        }
    }
}

#[async_trait::async_trait]
impl CloudRoutes for Exec {
    async fn set(&self, routes: &[NodeRoute]) -> Vec<Result<(), String>> {
        self.call_each("add", routes).await
    }

    async fn remove(&self, routes: &[NodeRoute]) -> Vec<Result<(), String>> {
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
        assert!(results[0].is_ok() && results[1].as_ref().unwrap_err().ends_with("3: no"), "{results:?}");
        assert!(exec.remove(&[route(1)]).await[0].is_ok());

        let calls = std::fs::read_to_string(calls).unwrap();
        assert_eq!(
            calls,
            "add n1 10.244.1.0/24 10.0.0.1\nadd n2 10.244.2.0/24 10.0.0.2\nremove n1 10.244.1.0/24 10.0.0.1\n"
        );

        let none = Exec { program: "/nosuch/program".into() };
        assert!(none.set(&[route(1)]).await[0].as_ref().unwrap_err().contains("/nosuch/program add n1"));
    }
}
