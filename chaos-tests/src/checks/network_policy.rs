//! No fault lets traffic through that a NetworkPolicy denies, even briefly.

use super::Check;
use crate::record::RunRecord;

pub(super) struct PolicyEnforced;

impl Check for PolicyEnforced {
    fn name(&self) -> &'static str {
        "a NetworkPolicy admits only the pods it selects"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let (allowed, denied): (Vec<_>, Vec<_>) = record.policy_probes.iter().partition(|probe| probe.allowed);
        if let Some(probe) = denied.iter().find(|probe| probe.connected) {
            return Err(format!("a denied pod on {} connected at {:.1} s", probe.node, probe.at.as_secs_f64()));
        }
        // A port without a listener would block everyone and prove nothing.
        match (allowed.iter().filter(|probe| probe.connected).count(), denied.len()) {
            (0, _) => Err("the allowed pod never connected".to_owned()),
            (_, 0) => Err("no denied pod tried to connect".to_owned()),
            (connected, blocked) => {
                Ok(format!("{connected} allowed probes connected, {blocked} denied probes blocked"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::PolicyProbe;
    use std::time::Duration;

    fn holds(probes: &[(bool, bool)]) -> bool {
        let probe =
            |&(allowed, connected)| PolicyProbe { at: Duration::ZERO, node: "n1".to_owned(), allowed, connected };
        PolicyEnforced
            .check(&RunRecord { policy_probes: probes.iter().map(probe).collect(), ..RunRecord::default() })
            .is_ok()
    }

    #[test]
    fn fails_on_denied_connection_or_missing_evidence() {
        assert!(holds(&[(true, true), (true, false), (false, false)]));
        assert!(!holds(&[(true, true), (false, false), (false, true)]));
        assert!(!holds(&[(true, false), (false, false)]));
        assert!(!holds(&[(true, true)]));
    }
}
