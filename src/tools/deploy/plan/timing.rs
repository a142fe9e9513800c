//! Changes `timing.raft` of masters with lease reads in three rolling restarts: lease reads off, the new profile, lease
//! reads on.
//!
//! A leader's lease is safe only while all masters have one profile. The stage follows from the hosts' configurations,
//! so an interrupted change resumes.

use super::Planner;
use super::upgrade::current_version;
use raftsman_api::release::is_before;
use raftsman_config::{HostEntry, RaftProfile, ReadMode, Role, Timing};

/// Earlier releases know only `timing.leaseReads`.
const FIRST_RELEASE_WITH_READ_MODE: &str = "0.3.0";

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

    /// Whether a host runs, or will run, a release that uses lease reads unless `timing.leaseReads` is `false`.
    fn has_leases_by_default(&self) -> bool {
        let current = self.observed.facts.values().filter_map(current_version);
        let wanted = self.observed.binaries.values().map(|binary| binary.version.as_str());

        current.chain(wanted).any(|version| is_before(version, FIRST_RELEASE_WITH_READ_MODE))
    }

    fn uses_leases(&self, timing: &Timing) -> bool {
        timing.reads == ReadMode::Lease || (timing.lease_reads != Some(false) && self.has_leases_by_default())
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
                is_interrupted |= facts.restart_pending && !self.uses_leases(&config.timing);
                masters.push(config);
            }
        }

        let has_profile = masters.iter().all(|config| config.timing.raft == wanted.raft);
        if has_profile && !(is_interrupted && self.uses_leases(&wanted)) {
            return None;
        }

        let current = masters.iter().find(|config| config.name == host.name).or(masters.first())?;
        let may_use_leases = is_interrupted || masters.iter().any(|config| self.uses_leases(&config.timing));
        let raft = if may_use_leases { current.timing.raft } else { wanted.raft };

        let lease_reads = if self.has_leases_by_default() { Some(false) } else { wanted.lease_reads };

        Some(Timing { raft, reads: ReadMode::Quorum, lease_reads, ..wanted }).filter(|interim| *interim != wanted)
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
        let enables_leases = self.uses_leases(&self.input.file.timing)
            && configs.any(|config| config.has_role(Role::Master) && !self.uses_leases(&config.timing));

        for member in observed.view.iter().flat_map(|view| &view.members) {
            if (is_staged || enables_leases) && !observed.facts.contains_key(&member.name) {
                let remedy = "Make it reachable, or remove it in a run of its own.";
                self.fail(&member.name, "is a master, and would miss the change of the Raft timing", remedy);
            }
        }
    }
}
