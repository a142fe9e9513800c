//! Changes `timing.raft` in three rolling restarts: lease reads off, the new profile, lease reads on.
//!
//! A leader's lease is safe only while all masters have one profile. The stage follows from the hosts' configurations,
//! so an interrupted change resumes.

use super::Planner;
use raftsman_config::{HostEntry, RaftProfile, Role, Timing};

impl Planner<'_> {
    /// The file's timing. If that omits `raft`, a cluster whose network was detected gets or keeps the profile that it needs.
    pub(super) fn wanted_timing(&self) -> Timing {
        let timing = self.input.file.timing;
        if self.input.sets_raft_profile || self.observed.network.is_none() {
            return timing;
        }

        let mut configs = self.observed.facts.values().filter_map(|facts| facts.config.as_ref());
        let has_wan = configs.any(|config| config.has_role(Role::Master) && config.timing.raft == RaftProfile::Wan);

        if has_wan || self.observed.has_distant_masters { Timing { raft: RaftProfile::Wan, ..timing } } else { timing }
    }

    /// The timing that `host` gets instead of the file's, during the first two stages.
    pub(super) fn interim_timing(&self, host: &HostEntry) -> Option<Timing> {
        let wanted = self.wanted_timing();
        let is_alone = self.input.file.masters().len() == 1
            && self.observed.view.as_ref().is_none_or(|view| view.members.len() == 1);
        if is_alone || !host.roles.contains(&Role::Master) {
            return None;
        }

        let mut masters = Vec::new();
        // Such a master may still run with the previous stage's settings.
        let mut is_interrupted = false;
        for facts in self.observed.facts.values() {
            if let Some(config) = facts.config.as_ref().filter(|config| config.has_role(Role::Master)) {
                is_interrupted |= facts.restart_pending && !config.timing.lease_reads;
                masters.push(config);
            }
        }

        if !is_interrupted && masters.iter().all(|config| config.timing.raft == wanted.raft) {
            return None;
        }

        let current = masters.iter().find(|config| config.name == host.name).or(masters.first())?;
        let may_use_leases = is_interrupted || masters.iter().any(|config| config.timing.lease_reads);
        let raft = if may_use_leases { current.timing.raft } else { wanted.raft };

        Some(Timing { raft, lease_reads: false, ..wanted })
    }

    pub(super) fn check_timing_change(&mut self) {
        let observed = self.observed;
        let is_staged = self.hosts(Role::Master).any(|host| self.interim_timing(host).is_some());
        if is_staged {
            self.plan.is_partial = true;
            self.plan
                .warnings
                .push("timing.raft changes with lease reads off; masters restart up to three times".to_owned());
        }

        let mut configs = observed.facts.values().filter_map(|facts| facts.config.as_ref());
        let enables_leases = self.input.file.timing.lease_reads
            && configs.any(|config| config.has_role(Role::Master) && !config.timing.lease_reads);

        for member in observed.view.iter().flat_map(|view| &view.members) {
            if (is_staged || enables_leases) && !observed.facts.contains_key(&member.name) {
                let remedy = "Make it reachable, or remove it in a run of its own.";
                self.fail(&member.name, "is a master, and would miss the change of the Raft timing", remedy);
            }
        }
    }
}
