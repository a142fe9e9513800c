//! Measures the round trips between the masters, which decide `timing.raft` if the cluster file omits it.
//!
//! A heartbeat times out after one interval, so masters that are further apart than that cannot keep a leader.

use super::{request, survey};
use crate::plan::Observed;
use crate::progress::warn;
use crate::session::Session;
use futures::future::try_join_all;
use raftsman_config::{HostEntry, RaftProfile, Role};
use raftsman_network::survey::Request;
use std::time::Duration;

/// A third of the heartbeat interval of `lan`. The rest is for the follower's disk and for jitter.
const MAX_LAN_ROUND_TRIP: Duration = Duration::from_millis(10);

/// Whether the masters of a new cluster are too far apart for [`RaftProfile::Lan`].
pub async fn has_distant_masters(session: &Session<'_>, observed: &Observed) -> anyhow::Result<bool> {
    let file = &session.input.file;
    let masters: Vec<&HostEntry> = file.hosts.iter().filter(|host| host.roles.contains(&Role::Master)).collect();
    let is_new = observed.view.is_none() && observed.facts.values().all(|facts| facts.config.is_none());
    if !is_new || masters.len() < 2 || file.timing.raft == RaftProfile::Wan {
        return Ok(false);
    }

    let mut surveys = Vec::new();
    for host in &masters {
        let full = request(file, observed, host, &masters);
        let timed = Request { backends: Vec::new(), timed_port: Some(file.ports.peer), ..full };
        surveys.push(survey(session, observed, host, timed));
    }

    let surveys = try_join_all(surveys).await?;
    let longest = surveys.iter().filter_map(|survey| survey.report.round_trip).max().unwrap_or_default();
    if longest <= MAX_LAN_ROUND_TRIP {
        return Ok(false);
    }

    let reason = format!("a round trip between masters takes {} ms", longest.as_millis());
    if session.input.sets_raft_profile {
        warn(&format!("{reason}, too long for timing.raft: lan; omit the setting"));
    } else {
        session.progress.report("network", &format!("timing.raft wan, because {reason}"));
    }

    Ok(true)
}
