//! Subcommands and their dispatch.

use crate::{
    apply, backup, check, completion, create, delete, describe, encryption, exec, get, logs, masters, members, pki,
    scale, simulate, support, top, version,
};
use clap::{Args, Subcommand};
use clap_complete::Shell;
use futures::future::LocalBoxFuture;
use std::process::ExitCode;

/// Client commands, with kubectl's verbs and flags.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Display one or many resources
    Get(get::GetOptions),
    /// Create or update resources from manifests
    Apply(apply::ApplyOptions),
    /// Create resources that do not exist yet
    Create(create::CreateOptions),
    /// Show details of a resource, including its events
    Describe(describe::DescribeOptions),
    /// Delete resources
    Delete(delete::DeleteOptions),
    /// Print the logs of a container
    Logs(logs::LogsOptions),
    /// Run a command in a container
    Exec(exec::ExecOptions),
    /// Set the number of replicas
    Scale(scale::ScaleOptions),
    /// Add or remove simulated nodes for capacity planning; their pods are reported as running but do not run
    Simulate(simulate::SimulateOptions),
    /// Show CPU and memory usage
    #[command(subcommand)]
    Top(top::TopCommand),
    /// Test the pod network with probe pods on every node
    Check(check::CheckOptions),
    /// Show the client and server versions
    Version(version::VersionOptions),
    /// Restart the masters one at a time with the currently installed binary
    Upgrade(masters::Upgrade),
    /// Give a person a kubeconfig for one namespace, or take it back
    #[command(subcommand)]
    Access(crate::access::AccessCommand),
    /// Manage masters: list, join, promote, remove, replace, transfer leadership
    #[command(subcommand)]
    Members(members::MembersCommand),
    /// Connect clusters: share Services, place workloads, fail over
    #[command(subcommand)]
    Federation(crate::federation::FederationCommand),
    /// Show the status of encryption at rest, or rotate each master's key
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    /// List claims, move one to another node or class, or export and import its files
    #[command(subcommand)]
    Volume(crate::volume::VolumeCommand),
    /// List, adopt or remove volume directories and pods that nodes keep but the API does not know
    #[command(subcommand)]
    Orphans(crate::orphans::OrphansCommand),
    /// Back up the whole cluster to a file, or verify a backup
    Backup(backup::BackupOptions),
    /// Write the status, logs and configuration of all hosts to a file, without secrets
    SupportBundle(support::SupportBundleOptions),
    /// Generate keys, certificates and configuration files for hosts
    #[command(subcommand)]
    Pki(pki::PkiCommand),
    /// Print a shell completion script
    ///
    /// Completes commands, resource types, names and hosts: `source <(raftsman completion bash)`
    Completion(CompletionOptions),
}

/// Options of `raftsman completion`.
#[derive(Debug, Args)]
pub struct CompletionOptions {
    /// Shell to generate the script for
    #[arg(value_enum)]
    shell: Shell,
}

/// Runs a command. Needs a tokio runtime with I/O and time.
///
/// # Errors
///
/// Errors name the problem, the object and the remedy. The exit code is 1, as in kubectl; `exec` returns the remote
/// command's.
pub fn run(command: Command) -> LocalBoxFuture<'static, anyhow::Result<ExitCode>> {
    Box::pin(dispatch(command))
}

async fn dispatch(command: Command) -> anyhow::Result<ExitCode> {
    let result = match command {
        Command::Get(options) => get::run(&options).await,
        Command::Apply(options) => apply::run(&options).await,
        Command::Create(options) => create::run(&options).await,
        Command::Describe(options) => describe::run(&options).await,
        Command::Delete(options) => delete::run(&options).await,
        Command::Logs(options) => logs::run(&options).await,
        Command::Exec(options) => exec::run(&options).await,
        Command::Scale(options) => scale::run(&options).await,
        Command::Simulate(options) => simulate::run(&options).await,
        Command::Top(command) => top::run(command).await,
        Command::Check(options) => check::run(&options).await,
        Command::Version(options) => version::run(&options).await,
        Command::Upgrade(upgrade) => upgrade.run().await,
        Command::Access(command) => crate::access::run(command).await,
        Command::Members(command) => members::run(command).await,
        Command::Federation(command) => crate::federation::run(command).await,
        Command::Encryption(command) => encryption::run(command).await,
        Command::Backup(options) => backup::run(&options).await,
        Command::SupportBundle(options) => support::run(&options).await,
        Command::Pki(command) => pki::run(command).await,
        Command::Orphans(command) => crate::orphans::run(command).await,
        Command::Volume(command) => crate::volume::run(command).await,
        Command::Completion(options) => {
            raftsman_client::output::write_verbatim(&completion::script(&options.shell.to_string(), "raftsman")?);
            Ok(ExitCode::SUCCESS)
        }
    };

    match result {
        // Print server errors verbatim.
        Err(error) if error.downcast_ref::<raftsman_client::connect::ClientError>().is_some() => {
            raftsman_client::output::print_error(&error);
            Ok(ExitCode::FAILURE)
        }
        Ok(code) => raftsman_client::output::warnings::check().map(|()| code),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(subcommand)]
        command: Command,
    }

    #[test]
    fn parses_common_command_lines() {
        <TestCli as clap::CommandFactory>::command().debug_assert();

        for line in [
            "get pods -A -o wide",
            "encryption status -o json",
            "encryption rotate",
            "federation init east --zone a --label tier=prod",
            "federation token west --ttl 1h --hub-url https://hub:6443 --rejoin",
            "federation join - --name west",
            "federation leave --force",
            "get rc,svc -n default --show-labels",
            "get pod/web -w",
            "get pods -l app=web --field-selector=spec.nodeName=n1",
            "apply -f a.yaml -f b/ -R",
            "apply -f - --server-side --force-conflicts --dry-run=server",
            "create -f a.yaml -o yaml",
            "describe node n1",
            "delete pod web --grace-period=0 --force",
            "delete -f a.yaml --wait=false --cascade=orphan",
            "logs -f web -c main --tail=10 --since 5m --timestamps",
            "logs web --tail -1 --previous",
            "exec -it web -- sh -c 'true'",
            "exec web -c main -- ls -l",
            "scale rc/myweb --replicas=3",
            "scale deployment web --replicas 3 --current-replicas 2",
            "get pods --chunk-size=0 --show-managed-fields -o custom-columns=NAME:.metadata.name",
            "get --raw /api/v1/nodes",
            "get deploy web --subresource=scale --request-timeout=5s -v 6",
            "get pods -w --output-watch-events --as jane --as-group dev --token t",
            "apply -f a.yaml -l a=b --validate=false --wait --field-manager me --cluster c --user u --server https://x",
            "create -n x deployment web --image=a --replicas 2 --port 80 --dry-run=client -o yaml -- sleep 9",
            "create secret generic s --from-literal=a=b",
            "create service nodeport web --tcp=80:8080 --node-port 30001 -n x",
            "describe -f a.yaml",
            "describe pods -l a=b",
            "delete pods --all --dry-run=server --timeout=1m --field-selector a=b",
            "logs -l app=web --ignore-errors --max-log-requests=9 --prefix --all-containers --since-time=2026-01-01T00:00:00Z",
            "exec deploy/web -q -- date",
            "exec -f pod.yaml -- date",
            "scale --replicas=2 -f a.yaml --timeout 1m --dry-run=server -o yaml --resource-version 7",
            "top nodes",
            "top node n1 --no-headers --show-capacity --use-protocol-buffers",
            "top pods -A --containers --sort-by=cpu --sum",
            "top pod web -n x --use-protocol-buffers=false",
            "get pods -o go-template --template={{.kind}} --allow-missing-template-keys=false --server-print=false",
            "apply -f a --prune-allowlist=core/v1/Pod --openapi-patch=false --server-side --subresource=status",
            "create -f a.yaml --edit --windows-line-endings -o json",
            "create secret tls t --cert=a --key=b --append-hash --template={{.kind}}",
            "delete pods --all -i",
            "delete --raw /api/v1/namespaces/x -f options.json",
            "get pods --warnings-as-errors --match-server-version --username=u --password=p",
            "get pods --cache-dir=x --disable-compression --profile=cpu --profile-output=x --log-flush-frequency=5s --vmodule=a=1",
            "version --client",
            "check --nodes n1,n2 --egress 10.0.0.1:80",
            "check --egress none",
            "members list -o json",
            "members add m4 10.0.0.4 --learner",
            "members promote m4 --force",
            "members remove m4",
            "members replace m3",
            "members replace m3 m4",
            "members update m3 --address 10.0.0.9",
            "members transfer",
            "members transfer m2",
            "members token create --replaces m3 --ttl 2h",
            "members token create --node",
            "members token revoke abc123",
            "backup b.backup --with-keys --passphrase-file p",
            "backup --check b.backup",
            "backup --list b.backup",
            "support-bundle b.tar.gz --hosts m1,n2 --timeout 30s",
            "support-bundle --local --config c.yaml",
            "pki init -f cluster.yaml --out x",
            "pki issue -f cluster.yaml n4",
            "completion bash",
        ] {
            let args = std::iter::once("raftsman").chain(line.split(' '));
            assert!(TestCli::try_parse_from(args).is_ok(), "{line}");
        }

        for line in [
            "members update m3",
            "members token create --ttl 1x",
            "check --egress nowhere",
            "scale rc/myweb",
            "scale rc/myweb --replicas=1 --timeout=soon",
            "exec web",
            "top",
            "top pods web -l a=b",
            "top nodes --sort-by=disk",
            "get pods --bogus",
            "delete pod a --cascade=none",
            "backup --check --with-keys b",
            "support-bundle --local --hosts m1",
            "get pods --username=u",
            "create -f a --raw /x --edit",
        ] {
            let args = std::iter::once("raftsman").chain(line.split(' '));
            assert!(TestCli::try_parse_from(args).is_err(), "{line}");
        }
    }
}

#[cfg(test)]
mod warning_tests {
    use clap::Parser;
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[derive(Parser)]
    struct Cli {
        #[command(subcommand)]
        command: crate::Command,
    }

    const RESPONSE: &str =
        "HTTP/1.1 200 OK\r\nwarning: 299 - \"beware\"\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{}";

    #[tokio::test]
    async fn warnings_as_errors_fails_command() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster = json!({"server": format!("http://{}", listener.local_addr().unwrap())});
        let server = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                stream.write_all(RESPONSE.as_bytes()).await.unwrap();
            }
        });

        let file = tempfile::NamedTempFile::new().unwrap();
        let context = json!({"name": "c", "context": {"cluster": "c", "user": "c"}});
        let kubeconfig = json!({
            "current-context": "c", "contexts": [context],
            "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "c", "user": {}}],
        });
        std::fs::write(file.path(), kubeconfig.to_string()).unwrap();

        let run = async |flags: &str| {
            let line = format!("x get --raw /x --kubeconfig {} {flags}", file.path().display());
            let command = Cli::try_parse_from(line.split_whitespace()).unwrap().command;
            crate::run(command).await
        };

        assert!(run("").await.is_ok());
        let error = run("--warnings-as-errors").await.unwrap_err().to_string();
        assert_eq!(error, "2 warnings received", "the count covers the whole process");

        server.abort();
    }
}
