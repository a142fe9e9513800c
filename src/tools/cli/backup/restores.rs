//! Follows restores of volumes until they end.

use super::volumes::{pause_between_polls, poll, size};
use raftsman_backup::volumes::{Quality, RESTORES_PATH, RestorePhase, VolumeRestore};
use raftsman_client::connect::Cluster;
use raftsman_client::output::escape;
use std::collections::BTreeMap;
use std::time::Instant;

/// Prints each change of the restores of all volumes, or of the one with this name. Returns their outcomes.
pub(super) async fn follow(cluster: &Cluster, only: Option<&str>) -> anyhow::Result<Vec<VolumeRestore>> {
    let start = Instant::now();
    let mut shown = BTreeMap::new();
    loop {
        let mut restores: Vec<VolumeRestore> = poll(cluster, RESTORES_PATH).await?;
        restores.retain(|restore| only.is_none_or(|name| restore.volume.name == name));

        for restore in &restores {
            let line = describe(restore);
            if shown.insert(restore.volume.uid.clone(), line.clone()).as_ref() != Some(&line) {
                raftsman_client::outln!("{}", escape(&line));
            }
        }

        if restores.iter().all(|restore| restore.status.phase.is_final()) {
            return Ok(restores);
        }
        pause_between_polls(start).await;
    }
}

fn describe(VolumeRestore { volume, status, copy }: &VolumeRestore) -> String {
    let backup = copy.as_ref().map_or("?", |copy| &copy.run);
    let total = size(copy.as_ref().and_then(|copy| copy.snapshot.as_ref()).map_or(0, |snapshot| snapshot.bytes));
    let defect = copy.as_ref().filter(|copy| copy.quality != Quality::Consistent);
    let defect =
        defect.map(|copy| format!("; that copy is {}: {}", copy.quality.as_str(), copy.reason)).unwrap_or_default();

    let state = match status.phase {
        RestorePhase::Waiting if status.message.is_empty() => "waiting".to_owned(),
        RestorePhase::Waiting => format!("waiting for {}", status.message),
        RestorePhase::Running => {
            format!("restoring {total} on node {}, {} downloaded", volume.node, size(status.transferred_bytes))
        }
        RestorePhase::Retrying => format!("will try again: {}", status.message),
        RestorePhase::Restored => format!("restored {total} from backup {backup}{defect}"),
        RestorePhase::Kept => "has data, which was left as it is".to_owned(),
        RestorePhase::Refused => format!("not restored: {}", status.message),
    };

    format!("{}/{}: {}", volume.namespace, volume.claim, state.replace('\n', " "))
}
