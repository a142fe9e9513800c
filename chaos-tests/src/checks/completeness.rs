//! Every workload ran successfully. Otherwise the other checks prove nothing.

use super::Check;
use crate::record::{RunRecord, Stream};

pub(super) struct Completeness;

impl Check for Completeness {
    fn name(&self) -> &'static str {
        "every workload worked"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        if let Some(error) = record.workload_errors.first() {
            return Err(error.clone());
        }

        if record.loses_writes {
            // The workloads that check the API's history did not run.
            return match record.pod_logs.len() {
                0 => Err("no output from the StatefulSet".to_owned()),
                members => Ok(format!("{members} StatefulSet members, {} requests", record.requests.len())),
            };
        }

        let successes = |stream| record.requests.iter().filter(|r| r.stream == stream && r.error.is_none()).count();
        if let Some(failed_stream) = Stream::ALL.into_iter().find(|stream| successes(*stream) == 0) {
            return Err(format!("no successful request among {}", failed_stream.name()));
        }

        if record.pod_logs.is_empty() || record.pods.is_empty() || record.jobs.is_empty() {
            let empty = |what, is_empty: bool| if is_empty { what } else { "" };
            return Err(format!(
                "no data for{}{}{}",
                empty(" the StatefulSet", record.pod_logs.is_empty()),
                empty(" pods", record.pods.is_empty()),
                empty(" jobs", record.jobs.is_empty())
            ));
        }

        Ok(Stream::ALL.map(|stream| format!("{} {}", successes(stream), stream.name())).join(", "))
    }
}
