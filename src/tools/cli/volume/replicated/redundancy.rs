//! Keeps operations on hosts from taking a second copy of a volume down.

use super::Volume;
use crate::volume::api::{self, Kind};
use raftsman_api::replicated::COPIES;
use raftsman_client::connect::{ClientError, Cluster};
use std::time::Duration;

/// A copy counts as healthy for about six seconds after it has failed.
const HEALTH_LAG: Duration = Duration::from_secs(8);

/// What is about to happen to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disruption {
    /// Its copies stop for a moment, or until someone intervenes if the new binary or settings fail.
    Restart,
    /// Its copies never return.
    Removal,
}

#[derive(Debug, thiserror::Error)]
pub enum RedundancyError {
    #[error(
        "{volume} needs its copy on {node}, because {}; wait for its rebuild, or bring back or add a node, or see \
         `raftsman volume recover --help`. If its data is not needed, delete its workload and claim",
        list_healthy(.healthy)
    )]
    Needed { volume: String, node: String, healthy: Vec<String> },
    #[error(transparent)]
    Api(#[from] ClientError),
}

fn list_healthy(nodes: &[String]) -> String {
    match nodes {
        [] => "no other copy is healthy".to_owned(),
        _ => format!("the only other healthy copy is on {}", nodes.join(", ")),
    }
}

impl Disruption {
    /// Succeeds if every volume can spare the node. That takes several seconds if the node holds a copy, because the
    /// previous step of a rollout may have broken another copy that the masters still take for healthy.
    ///
    /// # Errors
    /// A volume needs the node, or the volumes cannot be read.
    pub async fn check(self, cluster: &Cluster, node: &str) -> Result<(), RedundancyError> {
        let volumes = read_volumes(cluster).await?;
        self.check_volumes(&volumes, node)?;
        if !volumes.iter().any(|volume| volume.may_vote_on(node)) {
            return Ok(());
        }

        tokio::time::sleep(HEALTH_LAG).await;
        self.check_volumes(&read_volumes(cluster).await?, node)
    }

    pub(super) fn check_volumes(self, volumes: &[Volume], node: &str) -> Result<(), RedundancyError> {
        for volume in volumes.iter().filter(|volume| self.affects(volume, node)) {
            let others = volume.record.nodes.keys().filter(|other| *other != node);
            let healthy: Vec<String> = others.filter(|other| volume.is_healthy_on(other)).cloned().collect();

            if healthy.len() < COPIES - 1 {
                return Err(RedundancyError::Needed { volume: volume.subject(), node: node.to_owned(), healthy });
            }
        }

        Ok(())
    }

    fn affects(self, volume: &Volume, node: &str) -> bool {
        let has_data = !volume.record.is_new && !volume.is_given_up;

        match self {
            // A restart may be what mends a copy that is down.
            Self::Restart => has_data && volume.is_healthy_on(node),
            // A copy that is down may be the only way back to a quorum.
            Self::Removal => has_data && volume.may_vote_on(node),
        }
    }
}

async fn read_volumes(cluster: &Cluster) -> Result<Vec<Volume>, ClientError> {
    Ok(api::list(cluster, &Kind::Volume.path(None)).await?.iter().filter_map(Volume::parse).collect())
}
