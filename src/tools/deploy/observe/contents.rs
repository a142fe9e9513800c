//! Parses the files that would keep a master from starting.

use crate::plan::HostChange;
use crate::problem::Problem;
use crate::remote::{Remote, Script};
use raftsman_config::SchedulerSource;
use raftsman_config::audit_policy::Policy;
use raftsman_scheduler::Configuration;
use serde_json::Value;
use std::path::Path;

pub async fn check_contents(remote: &dyn Remote, change: &HostChange) -> Result<(), Problem> {
    let reject = |setting: &str, defect: Option<String>| match defect {
        Some(defect) => Err(Problem::new(change.name(), format!("{setting}: {defect}"), "Correct its content.")),
        None => Ok(()),
    };

    if let Some(audit) = &change.config.audit {
        let policy = read(remote, change, &audit.policy_file).await?;
        reject("audit.policyFile", Policy::parse(&policy).err().map(|error| error.to_string()))?;
    }

    let scheduler: Result<Value, _> = match change.config.scheduler.as_ref().map(|scheduler| &scheduler.config) {
        Some(SchedulerSource::File(path)) => serde_yaml::from_str(&read(remote, change, path).await?),
        Some(SchedulerSource::Inline(value)) => Ok(value.clone()),
        None => return Ok(()),
    };
    let defect = match scheduler {
        Ok(value) => Configuration::parse(&value).err().map(|problems| problems.join("; ")),
        Err(error) => Some(error.to_string()),
    };

    reject("scheduler.config", defect)
}

/// The content that the file has after the change.
async fn read(remote: &dyn Remote, change: &HostChange, path: &Path) -> Result<String, Problem> {
    if let Some(carried) = change.files.iter().find(|file| file.path == path) {
        return Ok(carried.content.clone());
    }

    let mut script = Script::default();
    script.set_path("file", path).code(r#"cat "$file""#);

    remote.run(&script).await.map_err(|error| error.into_problem(change.name()))
}
