//! How the hub judges a member by its heartbeats.

use super::{HEALTHY_CONDITION, Member};
use jiff::Timestamp;
use raftsman_apimachinery::time;
use serde_json::{Value, json};
use std::time::Duration;

pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A member is unhealthy after this long without a heartbeat.
pub const GRACE_PERIOD: Duration = Duration::from_secs(6);

/// The member's new health, if it changes. `observed` is how long this leader has been able to receive heartbeats. The
/// previous health is kept until a heartbeat arrives or a full grace period passes.
pub fn transition(member: &Member, heartbeat_age: Option<Duration>, observed: Duration) -> Option<bool> {
    let healthy = match heartbeat_age {
        Some(heartbeat_age) if heartbeat_age < GRACE_PERIOD => true,
        _ if observed >= GRACE_PERIOD => false,
        _ => return None,
    };
    (member.since.is_none() || member.healthy != healthy).then_some(healthy)
}

pub fn condition(healthy: bool, now: Timestamp) -> Value {
    let (status, reason, message) = match healthy {
        true => ("True", "HeartbeatReceived", "the cluster's leader sends heartbeats".to_owned()),
        false => ("False", "HeartbeatMissing", format!("no heartbeat for {} s", GRACE_PERIOD.as_secs())),
    };
    json!({
        "type": HEALTHY_CONDITION,
        "status": status,
        "reason": reason,
        "message": message,
        "lastTransitionTime": time::format_seconds(now),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_waits_a_full_grace_period_and_keeps_earlier_judgements() {
        let judged = |healthy| Member { healthy, since: Some(Timestamp::UNIX_EPOCH), ..Member::default() };
        let seconds = Duration::from_secs;
        assert_eq!(transition(&judged(true), None, seconds(5)), None);
        assert_eq!(transition(&judged(true), Some(seconds(60)), seconds(5)), None);
        assert_eq!(transition(&judged(true), None, seconds(6)), Some(false));
        assert_eq!(transition(&judged(true), Some(seconds(5)), seconds(60)), None);
        assert_eq!(transition(&judged(true), Some(seconds(6)), seconds(60)), Some(false));
        assert_eq!(transition(&judged(false), None, seconds(1)), None);
        assert_eq!(transition(&judged(false), Some(seconds(0)), seconds(1)), Some(true));
        assert_eq!(transition(&Member::default(), None, seconds(6)), Some(false));
    }
}
