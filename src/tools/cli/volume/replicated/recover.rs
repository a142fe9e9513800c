//! `raftsman volume recover`: continues a volume that has lost its quorum from one copy.
//!
//! The command asks the survivor's node for a plan, shows it, and sends it back as the order. The node carries it out
//! only if it would still make the same plan, so nothing is given up that the user has not been told of.

use super::{Reference, Resolved, Volume};
use crate::confirm::Question;
use crate::masters::ClusterChoice;
use crate::volume::api::{self, Kind, Write};
use anyhow::{Context, bail, ensure};
use clap::Args;
use raftsman_api::replicated::{COPIES, RECOVERY_ANNOTATION, RecoveryRequest};
use raftsman_apimachinery::meta;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::duration_flags::parse_timeout;
use raftsman_client::outln;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::error::Elapsed;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Options of `recover`.
#[derive(Debug, Args)]
pub struct RecoverOptions {
    /// The PersistentVolumeClaim, in the namespace of -n, or pv/NAME
    #[arg(value_name = "CLAIM")]
    pub(super) volume: Reference,
    /// The node whose copy to keep [default: the only ready node that has one]
    #[arg(long, value_parser = api::parse_name)]
    pub(super) node: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) yes: bool,
    /// How long to wait for the plan, and for the recovery
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = parse_timeout)]
    pub(super) timeout: Duration,
    #[command(flatten)]
    pub(super) cluster: ClusterChoice,
}

pub async fn run(options: &RecoverOptions) -> anyhow::Result<()> {
    let cluster = options.cluster.open().await?;
    let Resolved { object, volume, .. } = options.volume.resolve(&cluster).await?;
    let subject = volume.subject();

    let lineage = volume.record.lineage.with_context(|| format!("no copy of {subject} has been found yet"))?;
    let nodes = api::list(&cluster, &Kind::Node.path(None)).await?;
    let node = choose_survivor(&volume, &nodes, options.node.as_deref())?;

    let recovery = Recovery { cluster: &cluster, object: &object, timeout: options.timeout };
    let mut request =
        RecoveryRequest { id: format!("{:016x}", rand::random::<u64>()), node, lineage, accepted_plan: None };
    let plan = recovery.plan(&request).await.context("nothing was changed")?;

    outln!("The survivor is the copy on {}.\n{plan}", request.node);
    if !options.yes {
        let consequence = format!("this gives up all copies of {subject} except the one on {}", request.node);
        Question::new(consequence).ask().context("nothing was changed")?;
    }

    request.accepted_plan = Some(plan);
    recovery.execute(&request).await?;

    outln!("Recovered {subject}. It has one copy until others are rebuilt; see `raftsman volume list`.");
    Ok(())
}

pub(super) fn choose_survivor(volume: &Volume, nodes: &[Value], wanted: Option<&str>) -> anyhow::Result<String> {
    let has_copy = |node: &&str| {
        let copy = volume.reports.get(*node).and_then(|report| report.id());
        copy.is_some_and(|copy| Some(copy.lineage) == volume.record.lineage) && volume.may_vote_on(node)
    };
    let ready = nodes.iter().filter(|node| meta::condition_is_true(node, "Ready")).map(meta::name);
    let survivors: Vec<&str> = ready.filter(has_copy).collect();

    let subject = volume.subject();
    let names = survivors.join(", ");
    match (wanted, survivors.as_slice()) {
        (_, []) => bail!("no ready node has a running copy of {subject}; bring one back, or restore a backup"),
        (Some(node), _) if survivors.contains(&node) => Ok(node.to_owned()),
        (Some(node), _) => bail!("{node} is not ready, or has no running copy of {subject}; choose from {names}"),
        (None, [node]) => Ok((*node).to_owned()),
        (None, _) => bail!(
            "{subject} has copies on the ready nodes {names}, so it may need no recovery; if they cannot reach each \
             other, choose one with --node"
        ),
    }
}

struct Recovery<'a> {
    cluster: &'a Cluster,
    /// The PersistentVolume.
    object: &'a Value,
    timeout: Duration,
}

impl Recovery<'_> {
    async fn plan(&self, request: &RecoveryRequest) -> anyhow::Result<String> {
        let RecoveryRequest { node, .. } = request;
        let operation = request.operation();

        self.set_request(Some(request)).await?;
        let result = self.wait_for(|volume| volume.result_of(node, &operation).cloned()).await;
        // The volume gets no other task while it has a request, and the user may take any time to answer.
        self.set_request(None).await?;

        match result.with_context(|| format!("{node} made no plan"))?? {
            Ok(plan) => Ok(plan),
            Err(reason) => bail!("{node} refuses to recover: {reason}"),
        }
    }

    async fn execute(&self, request: &RecoveryRequest) -> anyhow::Result<()> {
        let RecoveryRequest { node, lineage, .. } = request;
        let operation = request.operation();

        self.set_request(Some(request)).await?;
        let result = self.wait_for(|volume| match volume.result_of(node, &operation) {
            _ if volume.record.lineage.is_some_and(|current| current != *lineage) => Some(Ok(())),
            Some(Err(reason)) => Some(Err(reason.clone())),
            // The masters then withdraw the order.
            _ if volume.record.nodes.values().filter(|placement| placement.is_healthy).count() > COPIES / 2 => {
                Some(Err("a majority of the copies is healthy, so the volume needs no recovery".to_owned()))
            }
            _ => None,
        });

        // The order is not withdrawn, because the node may have carried it out.
        let pending = || format!("the order stays with {node}; follow it with `raftsman volume describe`");
        if let Err(reason) = result.await.with_context(pending)?.with_context(pending)? {
            self.set_request(None).await?;
            bail!("{node} refuses to recover: {reason}");
        }

        Ok(())
    }

    async fn set_request(&self, request: Option<&RecoveryRequest>) -> anyhow::Result<()> {
        let text = request.map(serde_json::to_string).transpose()?;
        // The UID instead of the resourceVersion, which changes with every report.
        let metadata = json!({ "uid": meta::uid(self.object), "annotations": { RECOVERY_ANNOTATION: text } });
        let name = meta::name(self.object).to_owned();

        Write::Patch { kind: Kind::Volume, name, patch: json!({ "metadata": metadata }) }.send(self.cluster).await?;
        Ok(())
    }

    async fn wait_for<T>(&self, find: impl Fn(&Volume) -> Option<T>) -> Result<anyhow::Result<T>, Elapsed> {
        let poll = async {
            loop {
                let object = self.read().await?;
                ensure!(meta::uid(&object) == meta::uid(self.object), "the volume was deleted");

                match Volume::parse(&object).as_ref().and_then(&find) {
                    Some(found) => return Ok(found),
                    None => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
        };

        tokio::time::timeout(self.timeout, poll).await
    }

    async fn read(&self) -> Result<Value, ClientError> {
        self.cluster.read(&api::path(self.cluster, Kind::Volume, meta::name(self.object))).await
    }
}
