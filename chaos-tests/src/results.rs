//! The output directory of a chaos run.

use crate::checks::{CheckResult, check_all, check_disk_stalls};
use crate::cluster::Cluster;
use crate::record::RunRecord;
use crate::report::{RECORD_FILE, ReportModel, SavedRun, failed_requests_log, page, pod_states_log, summary};
use crate::schedule::Schedule;
use anyhow::{Context, Result};
use std::io::ErrorKind;
use std::path::Path;

/// The HTML report.
pub const REPORT: &str = "report.html";
/// The directory for host logs.
pub const LOGS: &str = "logs";
/// The samples of an endurance run.
pub(crate) const USAGE: &str = "usage.tsv";
const SCHEDULE: &str = "schedule.yaml";
const FAILED_REQUESTS: &str = "failed-requests.tsv";
const POD_STATES: &str = "pod-states.tsv";

/// The subdirectory for a round of an endurance run. Rounds are numbered from 1.
pub(crate) fn round_dir(number: usize) -> String {
    format!("round-{number:03}")
}

/// Removes an earlier run's results, so that they are not mistaken for this run's if it produces none.
pub fn remove_previous_results(out: &Path) -> Result<()> {
    for round in (1..).map(|number| out.join(round_dir(number))).take_while(|round| round.is_dir()) {
        remove_previous_results(&round)?;
    }

    for name in [REPORT, RECORD_FILE, FAILED_REQUESTS, POD_STATES, USAGE] {
        let file = out.join(name);
        match std::fs::remove_file(&file) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error).context(file.display().to_string()),
            _ => {}
        }
    }

    let logs = out.join(LOGS);
    match std::fs::remove_dir_all(&logs) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error).context(logs.display().to_string()),
        _ => Ok(()),
    }
}

/// Copies each host's log, and its older lines as `HOST.rotated`.
pub fn keep_logs(cluster: &Cluster, out: &Path) -> Result<()> {
    let logs = out.join(LOGS);
    std::fs::create_dir_all(&logs)?;
    for host in std::fs::read_dir(cluster.dir())?.flatten() {
        let copy = logs.join(host.file_name());
        for (name, copy) in [("log.1", copy.with_extension("rotated")), ("log", copy)] {
            let log = host.path().join(name);
            if log.is_file() {
                std::fs::copy(&log, copy)?;
            }
        }
    }
    Ok(())
}

/// Creates the directory if necessary.
pub fn write_schedule(out: &Path, schedule: &Schedule) -> Result<()> {
    let text = serde_yaml::to_string(schedule).context("the schedule")?;
    std::fs::create_dir_all(out).with_context(|| out.display().to_string())?;
    std::fs::write(out.join(SCHEDULE), text).context(SCHEDULE)
}

/// Checks a record, writes its report and logs a summary. `extra` are the results of the caller's own checks.
pub fn write_report(
    out: &Path,
    schedule: &Schedule,
    record: &RunRecord,
    extra: Vec<CheckResult>,
    rerun_command: String,
    log: fn(&str),
) -> Result<Vec<CheckResult>> {
    let mut results = check_all(record);
    results.extend(check_disk_stalls(&schedule.scenario, record));
    results.extend(extra);

    let model = ReportModel::new(record, schedule, &results, rerun_command);
    let report = out.join(REPORT);
    std::fs::write(&report, page(&model))?;
    std::fs::write(out.join(RECORD_FILE), serde_json::to_string_pretty(&SavedRun::from_model(&model))?)?;
    log(&format!("\n{}\nreport: {}", summary(&model), report.display()));

    std::fs::write(out.join(POD_STATES), pod_states_log(record))?;
    std::fs::write(out.join(FAILED_REQUESTS), failed_requests_log(record))?;
    Ok(results)
}
