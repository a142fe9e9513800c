//! Requests backups of volume data, and shows what their copies are worth.

use anyhow::{Context, bail};
use http::Method;
use raftsman_backup::volumes::{BACKUPS_PATH, COPIES, Listing, Quality, RUNS, Run, Uncovered, VolumeCopy};
use raftsman_backup::{BackupError, Item, Manifest, Reader, Record};
use raftsman_client::connect::Cluster;
use raftsman_client::output::{columns, escape};
use raftsman_client::{out, outln};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Read;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The work goes on through a change of leader, so waiting for it does too.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

const SHORT_ID_CHARS: usize = 8;

/// What became of the request for new copies that precedes a backup file.
pub(super) enum Request {
    Skipped,
    /// The masters do not back up volumes.
    Off,
    Finished,
    Failed(anyhow::Error),
}

/// The records of volume backups in a backup file.
#[derive(Default)]
pub(super) struct FileVolumes {
    listing: Listing,
    is_damaged: bool,
}

impl FileVolumes {
    pub(super) fn read(reader: &mut Reader<impl Read>) -> Result<Self, BackupError> {
        let mut volumes = Self::default();
        while let Some(item) = reader.next_item()? {
            if let Item::Object(record) = item {
                volumes.note(&record);
            }
        }
        Ok(volumes)
    }

    pub(super) fn note(&mut self, record: &Record) {
        let json = &record.body.json;
        let parsed = match record.key.resource.as_str() {
            RUNS => serde_json::from_slice(json).map(|run| self.listing.runs.push(run)),
            COPIES => serde_json::from_slice(json).map(|copy| self.listing.copies.push(copy)),
            _ => Ok(()),
        };
        self.is_damaged |= parsed.is_err();
    }

    /// Prints the copies of the file's last run. The exit code says whether all are good.
    pub(super) fn report(&self, manifest: &Manifest) -> ExitCode {
        if self.is_damaged {
            outln!("\nVolumes: this release cannot read the records of their copies.");
            return ExitCode::FAILURE;
        }

        let Some(run) = last_run(&self.listing) else { return report_uncovered(manifest) };
        out!("\n{}", describe_run(run, &self.listing));
        exit_code(run, &self.listing)
    }

    /// Like [`Self::report`], for a file that was just written.
    pub(super) fn report_new(&self, manifest: &Manifest, request: &Request) -> ExitCode {
        match request {
            Request::Off => report_uncovered(manifest),
            Request::Skipped | Request::Finished => self.report(manifest),
            Request::Failed(error) => {
                // The failed request decides the exit code, however good the earlier copies are.
                let _ = self.report(manifest);
                eprintln!("Error: the volumes were not backed up now: {}", escape(&format!("{error:#}")));
                ExitCode::FAILURE
            }
        }
    }
}

fn report_uncovered(manifest: &Manifest) -> ExitCode {
    if let Some(claims) = manifest.counts.get("persistentvolumeclaims") {
        outln!("\nVolumes: the data of claims ({claims}) is not covered; the setting backup.volumes includes it.");
    }
    ExitCode::SUCCESS
}

/// Never fails, because the objects are worth a backup in any case.
pub(super) async fn request_for_file(cluster: &Cluster) -> Request {
    let run = match cluster.write(Method::POST, BACKUPS_PATH, "application/json", &json!({})).await {
        Ok(run) => run,
        // A master of release 0.2.0 does not have the path.
        Err(error) if matches!(error.code(), Some(404 | 409)) => return Request::Off,
        Err(error) if error.code() == Some(403) => {
            eprintln!("Warning: you may not request a backup of volumes; the file refers to their scheduled copies");
            return Request::Skipped;
        }
        Err(error) => return Request::Failed(error.into()),
    };

    wait_for(cluster, run).await.map_or_else(Request::Failed, |_| Request::Finished)
}

/// `raftsman backup --volumes`.
pub(super) async fn back_up(cluster: &Cluster) -> anyhow::Result<ExitCode> {
    let run = cluster.write(Method::POST, BACKUPS_PATH, "application/json", &json!({})).await?;
    let listing = wait_for(cluster, run).await?;
    let run = last_run(&listing).context("the backup has no record")?;

    out!("{}", describe_run(run, &listing));
    Ok(exit_code(run, &listing))
}

/// `raftsman backup --list --volumes`.
pub(super) async fn list(cluster: &Cluster) -> anyhow::Result<ExitCode> {
    let listing: Listing = serde_json::from_value(cluster.read(BACKUPS_PATH).await?)?;
    let Some(run) = last_run(&listing) else {
        outln!("No backup of volumes has finished; the setting backup.volumes turns them on.");
        return Ok(ExitCode::SUCCESS);
    };

    out!("{}{}", table(listing.copies.iter().collect()), uncovered(run));
    Ok(exit_code(run, &listing))
}

/// `raftsman backup --forget-claim`.
pub(super) async fn forget(cluster: &Cluster, claim: &str) -> anyhow::Result<ExitCode> {
    let namespace = cluster.namespace();
    let path = format!("{BACKUPS_PATH}/claims/{}/{}", path_segment(namespace)?, path_segment(claim)?);
    let response = cluster.write(Method::DELETE, &path, "application/json", &json!({})).await?;

    match response["removed"].as_u64().unwrap_or(0) {
        0 => bail!("there is no copy of a deleted claim {namespace}/{claim}; a volume that exists keeps its copies"),
        count => outln!("{namespace}/{claim}: {count} copies removed; the next backup deletes their files"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Rejects a name that would change the meaning of a URL.
pub(super) fn path_segment(name: &str) -> anyhow::Result<&str> {
    let is_name =
        name.split('.').all(|label| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'));
    anyhow::ensure!(is_name, "{name:?} is not the name of an object; give the namespace with -n");
    Ok(name)
}

/// The pause grows with the time since `start`, so that it adds little to a short job and a long one costs few requests.
pub(super) async fn pause_between_polls(start: Instant) {
    tokio::time::sleep((start.elapsed() / 20).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
}

/// Reads a document, and tries again through a short outage.
pub(super) async fn poll<T: DeserializeOwned>(cluster: &Cluster, path: &str) -> anyhow::Result<T> {
    let start = Instant::now();
    loop {
        match cluster.read(path).await {
            Ok(document) => return Ok(serde_json::from_value(document)?),
            Err(error) if error.code().is_some_and(|code| code < 429) || start.elapsed() > OUTAGE_TIMEOUT => {
                return Err(error.into());
            }
            Err(_) => tokio::time::sleep(MAX_POLL_INTERVAL).await,
        }
    }
}

/// Shows each copy as it is recorded, and returns the finished run.
async fn wait_for(cluster: &Cluster, run: Value) -> anyhow::Result<Listing> {
    let Run { id, .. } = serde_json::from_value(run)?;
    eprintln!("backing up volumes as {}; this goes on if the command is interrupted", escape(&id));

    let path = format!("{BACKUPS_PATH}/{}", path_segment(&id)?);
    let start = Instant::now();
    let mut shown = BTreeSet::new();
    loop {
        let listing: Listing = poll(cluster, &path).await?;
        match listing.runs.first() {
            None => bail!("the backup {id} is gone; was the cluster restored?"),
            Some(run) if run.finished.is_some() => return Ok(listing),
            Some(_) => {}
        }

        for VolumeCopy { volume, quality, .. } in listing.copies.iter().filter(|copy| shown.insert(copy.name())) {
            eprintln!("{}", escape(&format!("{}/{}: {}", volume.namespace, volume.claim, quality.as_str())));
        }
        pause_between_polls(start).await;
    }
}

fn last_run(listing: &Listing) -> Option<&Run> {
    listing.runs.iter().filter(|run| run.finished.is_some()).max_by_key(|&run| &run.id)
}

fn copies_of<'a>(run: &Run, listing: &'a Listing) -> Vec<&'a VolumeCopy> {
    listing.copies.iter().filter(|copy| copy.run == run.id).collect()
}

fn count_defects(run: &Run, listing: &Listing) -> usize {
    copies_of(run, listing).iter().filter(|copy| copy.quality != Quality::Consistent).count()
}

fn exit_code(run: &Run, listing: &Listing) -> ExitCode {
    if count_defects(run, listing) == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn describe_run(run: &Run, listing: &Listing) -> String {
    let copies = copies_of(run, listing);
    let good = copies.len() - count_defects(run, listing);
    let headline = format!("Volumes: {good} of {} consistent in backup {}\n", copies.len(), run.id);

    [headline, table(copies), uncovered(run)].concat()
}

fn table(mut copies: Vec<&VolumeCopy>) -> String {
    if copies.is_empty() {
        return String::new();
    }
    copies.sort_by_key(|&copy| (&copy.volume.namespace, &copy.volume.claim, &copy.run));

    let mut rows = vec![["NAMESPACE", "CLAIM", "BACKUP", "COPY", "SIZE", "SNAPSHOT", "REPOSITORY"].map(str::to_owned)];
    let mut reasons = String::new();
    for VolumeCopy { run, volume, quality, reason, snapshot, .. } in copies {
        let [size, id, location] = match snapshot {
            Some(snapshot) => {
                [size(snapshot.bytes), snapshot.id.chars().take(SHORT_ID_CHARS).collect(), snapshot.location.clone()]
            }
            None => ["-", "-", "-"].map(str::to_owned),
        };
        rows.push([
            volume.namespace.clone(),
            if volume.is_released { format!("{}(released)", volume.claim) } else { volume.claim.clone() },
            run.clone(),
            quality.as_str().into(),
            size,
            id,
            location,
        ]);

        if !reason.is_empty() {
            let line = format!("{}/{} is {} in {run}: {reason}", volume.namespace, volume.claim, quality.as_str());
            reasons.push_str(&format!("{}\n", escape(&line.replace('\n', " "))));
        }
    }

    columns(&rows) + &reasons
}

fn uncovered(run: &Run) -> String {
    let line = |Uncovered { namespace, claim, reason }: &Uncovered| {
        let subject = if namespace.is_empty() { format!("volume {claim}") } else { format!("{namespace}/{claim}") };
        format!("{subject} is not covered: {}\n", reason.as_str())
    };
    run.uncovered.iter().map(line).collect()
}

pub(crate) fn size(bytes: u64) -> String {
    let (unit, shift) =
        [("GiB", 30), ("MiB", 20)].into_iter().find(|(_, shift)| bytes >> shift > 0).unwrap_or(("KiB", 10));
    format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_backup::volumes::{ClaimedVolume, Exclusion};

    #[test]
    fn the_last_finished_run_decides_and_names_each_defect() {
        let run = |id: &str, finished| Run { id: id.into(), finished, ..Run::default() };
        let copy = |run: &str, quality, reason: &str| VolumeCopy {
            run: run.into(),
            volume: ClaimedVolume { namespace: "shop".into(), claim: "db".into(), ..ClaimedVolume::default() },
            quality,
            reason: reason.into(),
            ..VolumeCopy::default()
        };
        let mut listing = Listing {
            runs: vec![run("1", Some(1)), run("2", Some(2)), run("3", None)],
            copies: vec![
                copy("1", Quality::Consistent, ""),
                copy("2", Quality::Missing, "node n1: down"),
                copy("3", Quality::Consistent, ""),
            ],
        };
        listing.runs[1].uncovered.push(Uncovered {
            namespace: "shop".into(),
            claim: "nfs".into(),
            reason: Exclusion::OtherClass,
        });

        let last = last_run(&listing).unwrap();
        let text = describe_run(last, &listing);

        assert_eq!((count_defects(&listing.runs[0], &listing), count_defects(last, &listing)), (0, 1));
        for line in
            ["0 of 1 consistent in backup 2", "shop/db is missing in 2: node n1: down", "shop/nfs is not covered"]
        {
            assert!(text.contains(line), "{text}");
        }
    }
}
