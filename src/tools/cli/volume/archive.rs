//! `raftsman volume export` and `import`.

use super::ClaimOptions;
use super::api::{self, Kind, Write};
use super::helper::Operation;
use super::pod::{self, Access, HelperPod, HelperState};
use super::remote::{self, Progress, RemoteError, mebibytes};
use crate::exec::session::stdin_chunks;
use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use futures::StreamExt as _;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::connect::Cluster;
use serde_json::Value;
use std::io::IsTerminal as _;

/// Options of `import`.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// Write from this node; a new local-path volume is created there [default: chosen by the scheduler]
    #[arg(long, value_name = "NODE", value_parser = api::parse_name)]
    node: Option<String>,
    #[command(flatten)]
    claim: ClaimOptions,
}

/// A claim whose files a command is about to access.
struct Subject<'a> {
    cluster: Cluster,
    options: &'a ClaimOptions,
    claim: Value,
    volume: Option<Value>,
    pods: Vec<Value>,
}

impl<'a> Subject<'a> {
    async fn read(options: &'a ClaimOptions) -> anyhow::Result<Self> {
        let cluster = options.cluster.open().await?;
        let claim = cluster.read(&api::path(&cluster, Kind::Claim, &options.claim)).await?;
        ensure!(
            claim.text("spec.volumeMode") != "Block",
            "claim {} is a raw block volume and has no files",
            options.claim
        );

        // The volume only helps to place the pod, and most users may not read it.
        let volume = match api::find(&cluster, Kind::Volume, claim.text("spec.volumeName")).await {
            Err(error) if error.code() == Some(403) => None,
            volume => volume?,
        };
        let pods = api::list(&cluster, &api::collection(&cluster, Kind::Pod)).await?;

        Ok(Self { cluster, options, claim, volume, pods })
    }

    fn application_pod(&self) -> Option<&Value> {
        pod::users(&self.pods, &self.options.claim).find(|pod| !pod::is_helper(pod))
    }

    /// Runs `work` with the name of a running helper pod, and removes the pod afterwards.
    async fn with_helper(
        &self,
        access: Access,
        node: Option<&str>,
        work: impl AsyncFnOnce(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        // A killed command leaves its pod behind. Removing that one is a courtesy, which may be forbidden or too late.
        for leftover in self.pods.iter().filter(|pod| pod::is_helper(pod) && pod::has_finished(pod)) {
            let _ = Write::delete(Kind::Pod, leftover).send(&self.cluster).await;
        }

        // A `ReadWriteOnce` volume is attached to one node at a time.
        let mut users = pod::users(&self.pods, &self.options.claim);
        let name = format!("raftsman-volume-{:08x}", rand::random::<u32>());
        let helper = HelperPod {
            name: &name,
            claim: &self.options.claim,
            access,
            run_as: self.options.run_as.as_ref(),
            node: node.or_else(|| users.find_map(pod::scheduled_node)),
            volume: self.volume.as_ref(),
            neighbor: None,
        };
        let creation = Write::Create { kind: Kind::Pod, object: helper.manifest() };
        let created = creation.send(&self.cluster).await.map_err(pod::explain_rejection)?;

        let result = tokio::select! {
            result = async { self.wait_until_running(&created).await?; work(&name).await } => result,
            _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
        };

        if let Err(error) = Write::delete(Kind::Pod, &created).send(&self.cluster).await {
            eprintln!("Warning: pod {name} was not removed: {error}");
        }
        result
    }

    async fn wait_until_running(&self, created: &Value) -> anyhow::Result<()> {
        let name = meta::name(created);
        let version = created.text("metadata.resourceVersion");
        let pods = api::collection(&self.cluster, Kind::Pod);
        let path = format!("{pods}?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={version}");
        let mut awaited = format!("pod {name} to start");

        let running = async {
            let mut events = self.cluster.lines(&path, api::JSON).await?;
            while let Some(line) = events.next().await? {
                let event: Value = serde_json::from_slice(&line).context("invalid watch event")?;
                match pod::state(&event["object"]) {
                    HelperState::Running => return anyhow::Ok(()),
                    HelperState::Starting(what) => awaited = what,
                    HelperState::Ended(reason) => bail!(reason),
                }
            }
            bail!("the watch of pod {name} ended early")
        };

        let result = tokio::time::timeout(self.options.timeout, running).await;
        result.with_context(|| format!("timed out waiting for {awaited}"))?
    }
}

pub(super) async fn export(options: &ClaimOptions) -> anyhow::Result<()> {
    let name = &options.claim;
    ensure!(!std::io::stdout().is_terminal(), "the archive is written to standard output; redirect it: > {name}.tar");

    let subject = Subject::read(options).await?;
    // A pod would make an unbound claim get a volume, and export that as if it were the data.
    let phase = subject.claim.text("status.phase");
    ensure!(phase == "Bound", "claim {name} is {phase}, so it has no files to export; see `raftsman volume list`");

    if let Some(pod) = subject.application_pod().map(meta::name) {
        ensure!(
            !is_exclusive(&subject.claim),
            "claim {name} is ReadWriteOncePod, and pod {pod} uses it; stop that pod first"
        );
        eprintln!(
            "Warning: pod {pod} uses claim {name}, so the files are not all from one instant. Stop it to export a database."
        );
    }

    let export = async |pod: &str| match remote::run_to_stdout(&subject.cluster, pod, Operation::Export).await {
        Ok(()) => Ok(()),
        Err(RemoteError::Finding(changes)) => Err(anyhow!("the archive of claim {name} is not consistent: {changes}")),
        Err(error) => Err(anyhow!("the archive of claim {name} is incomplete: {error}")),
    };
    subject.with_helper(Access::Read, None, export).await
}

pub(super) fn is_exclusive(claim: &Value) -> bool {
    claim.list("spec.accessModes").iter().any(|mode| mode == "ReadWriteOncePod")
}

pub(super) async fn import(ImportOptions { node, claim: options }: &ImportOptions) -> anyhow::Result<()> {
    let name = &options.claim;
    ensure!(!std::io::stdin().is_terminal(), "the archive is read from standard input; redirect it: < {name}.tar");

    let subject = Subject::read(options).await?;
    if let Some(pod) = subject.application_pod().map(meta::name) {
        bail!("pod {pod} uses claim {name}; stop it first, for example by scaling its workload to 0");
    }
    if let Some((wanted, actual)) = node.as_deref().zip(subject.volume.as_ref().and_then(pod::node_of)) {
        ensure!(wanted == actual, "claim {name} is already on node {actual}; `raftsman volume move` changes that");
    }

    let progress = Progress::default();
    let import = async |pod: &str| {
        let input = progress.count(stdin_chunks().boxed_local());
        let import = remote::run(&subject.cluster, pod, Operation::Import, Some(input), tokio::io::sink());
        progress.report_during(import).await.with_context(|| format!("failed to import into claim {name}"))
    };
    let access = if subject.claim.text("spec.volumeName").is_empty() { Access::WriteNew } else { Access::Write };

    // The class may supply an existing volume, whose files `fsGroup` would change.
    if access == Access::WriteNew && options.run_as.is_some() {
        let inspect = async |pod: &str| {
            let has_files = remote::inspect(&subject.cluster, pod).await?;
            ensure!(!has_files, "the volume of claim {name} is not empty; import into a new claim");
            Ok(())
        };
        subject.with_helper(Access::Write, node.as_deref(), inspect).await?;
    }
    subject.with_helper(access, node.as_deref(), import).await?;

    raftsman_client::outln!("Imported {} into claim {name}.", mebibytes(progress.bytes()));
    Ok(())
}
