//! Local federations: `raftsman up --federation N` starts the hub NAME and the members NAME-2 to NAME-N.

use crate::command::progress::Progress;
use crate::command::{ClusterLocation, cluster_dir, wait};
use crate::net::Egress;
use crate::plan::{LocalCluster, check_name};
use anyhow::{Context as _, bail};
use raftsman_cli::federation::{Participant, Summary, federate};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Where the members of a federation of `size` clusters go: beside the hub.
pub(super) fn member_locations(hub: &ClusterLocation, size: u8) -> anyhow::Result<Vec<ClusterLocation>> {
    let mut locations = Vec::new();
    for number in 2..=size {
        let name = format!("{}-{number}", hub.name);
        check_name(&name).context("--federation adds a number to the name; choose a shorter --name")?;
        let dir = hub.dir.with_file_name(&name);

        // `down` removes a hub's members, so an unrelated cluster must not become one.
        if cluster_dir::read(&dir)?.is_some_and(|existing| existing.hub.as_ref() != Some(&hub.name)) {
            bail!("--federation: an unrelated cluster {name:?} exists; choose another --name, or remove it");
        }
        locations.push(ClusterLocation { name, dir });
    }

    Ok(locations)
}

/// The clusters that `up --federation` created for this hub.
pub fn members_of(hub: &ClusterLocation) -> Vec<ClusterLocation> {
    let siblings = hub.dir.parent().map(cluster_dir::list_in).unwrap_or_default();
    let members = siblings.into_iter().filter(|cluster| cluster.hub.as_ref() == Some(&hub.name));
    members.map(|cluster| ClusterLocation { name: cluster.name, dir: cluster.dir }).collect()
}

/// Routes between the running clusters, joins them, and waits until the hub reports all as healthy.
pub(super) async fn connect(hub: &ClusterLocation, timeout: Duration) -> anyhow::Result<()> {
    let mut progress = Progress::new();
    progress.begin("federation");

    let locations: Vec<ClusterLocation> = std::iter::once(hub.clone()).chain(members_of(hub)).collect();
    let clusters: Vec<LocalCluster> =
        locations.iter().map(cluster_dir::read_existing).collect::<anyhow::Result<_>>()?;
    let subnets: Vec<_> = clusters.iter().map(|cluster| cluster.subnet).collect();

    let mut participants = Vec::new();
    for mut cluster in clusters {
        let _lock = cluster_dir::lock(&cluster.dir)?;
        cluster.peer_subnets = subnets.iter().copied().filter(|subnet| *subnet != cluster.subnet).collect();
        cluster_dir::write(&cluster)?;
        Egress::default().open(&cluster)?;

        let number = cluster.name.strip_prefix(hub.name.as_str()).filter(|suffix| !suffix.is_empty()).unwrap_or("-1");
        let zone = format!("zone{number}");
        participants.push(Participant { api: wait::client(&cluster).await?, name: cluster.name, zone });
    }

    federate(&participants).await?;

    let Some(Participant { api, .. }) = participants.first() else { return Ok(()) };
    let start = Instant::now();
    let summary = loop {
        match Summary::fetch(api).await {
            Some(summary) if summary.is_healthy() => break summary,
            summary if start.elapsed() >= timeout => {
                let text = summary.map(|summary| summary.text()).unwrap_or_default();
                bail!("the federation is not healthy after {} s\n{text}", timeout.as_secs());
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    progress.done(&format!("{} clusters", participants.len()));

    raftsman_client::outln!("\n{}\nTry:", summary.text());
    for location in &locations {
        raftsman_client::outln!("  raftsman federation status{}", location.flags());
    }
    raftsman_client::outln!("  raftsman down{}   # removes all {} clusters", hub.flags(), locations.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::choose_ranges;

    #[test]
    fn an_unrelated_cluster_is_neither_adopted_nor_removed() {
        let top = tempfile::tempdir().unwrap();
        let hub = ClusterLocation { name: "web".to_owned(), dir: top.path().join("web") };
        let members = member_locations(&hub, 3).unwrap();
        assert_eq!(members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>(), ["web-2", "web-3"]);

        let mut second =
            LocalCluster::plan("web-2", &members[0].dir, "c-2", choose_ranges(&[]).unwrap(), 1, 1).unwrap();
        cluster_dir::write(&second).unwrap();
        assert!(member_locations(&hub, 3).is_err() && members_of(&hub).is_empty());

        second.hub = Some("web".to_owned());
        cluster_dir::write(&second).unwrap();
        assert!(member_locations(&hub, 3).is_ok());
        assert_eq!(members_of(&hub), members[..1]);
    }
}
