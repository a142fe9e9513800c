//! Maps each member to one of the client's server indexes.

use crate::masters::MasterStatus;
use anyhow::bail;
use raftsman_client::member::MemberRow;

/// A master and the server through which it is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MasterEndpoint {
    /// Index among the client's servers.
    pub server_index: usize,
    /// The expected member ID; `None` if the identity is established by other means.
    pub member: Option<u64>,
    pub name: String,
}

/// The masters that can be addressed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roster {
    /// All voters and the ready learners, each once.
    pub masters: Vec<MasterEndpoint>,
    /// Learners that are unreachable or not ready. The cluster does not depend on them.
    pub skipped_learners: Vec<String>,
}

impl Roster {
    /// Matches members with the status of each server. `direct_indexes` are the masters' own addresses, which are
    /// preferred: a virtual IP also responds as a master, but may move. Former members are left out.
    ///
    /// # Errors
    /// Fails if a voter is unreachable.
    pub fn build(members: &[MemberRow], statuses: &[MasterStatus], direct_indexes: &[usize]) -> anyhow::Result<Self> {
        let mut roster = Self::default();
        let mut missing = Vec::new();
        for row in members {
            let is_member = |index: &usize| statuses.get(*index).is_some_and(|status| status.member() == Some(row.id));
            let index = direct_indexes.iter().copied().find(is_member).or_else(|| (0..statuses.len()).find(is_member));
            let label = || format!("{} ({})", row.name, row.address);

            match index {
                Some(index) if row.voter || statuses[index].is_ready() => {
                    roster.masters.push(MasterEndpoint {
                        server_index: index,
                        member: Some(row.id),
                        name: row.name.clone(),
                    });
                }
                None if row.voter => missing.push(label()),
                _ => roster.skipped_learners.push(label()),
            }
        }

        if !missing.is_empty() {
            bail!(
                "not reached: {}; every voting master must be healthy before any is restarted: check them with `raftsman status`, and remove a permanently lost one with `raftsman members remove`",
                missing.join(", ")
            );
        }
        if roster.masters.is_empty() {
            bail!("no master reported its identity: check that a majority is running and can reach each other");
        }

        Ok(roster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::masters::probe::tests::{down_master, ready_master};

    fn row(id: u64, voter: bool) -> MemberRow {
        MemberRow { id, name: format!("m{id}"), address: format!("10.0.0.{id}:6444"), voter, ..MemberRow::default() }
    }

    fn endpoints(roster: &Roster) -> Vec<(usize, Option<u64>)> {
        roster.masters.iter().map(|endpoint| (endpoint.server_index, endpoint.member)).collect()
    }

    #[test]
    fn includes_discovered_master_and_excludes_removed_one() {
        // The kubeconfig has m1, m2, m3 and a virtual IP. m3 was removed; m4 joined and was discovered.
        let voters = [row(1, true), row(2, true), row(4, true)];
        let all = [
            ready_master(1, 3, Some(2)),
            ready_master(2, 3, Some(2)),
            down_master(),
            ready_master(2, 3, Some(2)),
            ready_master(4, 3, Some(2)),
        ];
        let roster = Roster::build(&voters, &all, &[0, 1, 4]).unwrap();
        assert_eq!(endpoints(&roster), [(0, Some(1)), (1, Some(2)), (4, Some(4))]);

        let removed = [
            ready_master(1, 3, Some(2)),
            ready_master(2, 3, Some(2)),
            ready_master(3, 2, None),
            ready_master(2, 3, Some(2)),
            ready_master(4, 3, Some(2)),
        ];
        assert_eq!(Roster::build(&voters, &removed, &[0, 1, 4]).unwrap(), roster);
    }

    #[test]
    fn prefers_direct_address_to_virtual_ip() {
        let virtual_first = [ready_master(2, 3, Some(2)), ready_master(1, 3, Some(2)), ready_master(2, 3, Some(2))];
        let roster = Roster::build(&[row(1, true), row(2, true)], &virtual_first, &[1, 2]).unwrap();
        assert_eq!(endpoints(&roster), [(1, Some(1)), (2, Some(2))]);
    }

    #[test]
    fn unreachable_voter_fails_and_learner_is_skipped() {
        let all = [ready_master(1, 3, Some(1)), ready_master(2, 3, Some(1)), down_master()];
        let error = Roster::build(&[row(1, true), row(2, true), row(4, true)], &all, &[0, 1, 2]).unwrap_err();
        assert!(error.to_string().starts_with("not reached: m4 (10.0.0.4:6444);"), "{error}");
        let roster = Roster::build(&[row(1, true), row(2, true), row(4, false)], &all, &[0, 1, 2]).unwrap();
        assert_eq!((roster.masters.len(), roster.skipped_learners), (2, vec!["m4 (10.0.0.4:6444)".to_owned()]));
        assert!(Roster::build(&[], &all, &[0, 1, 2]).is_err());
    }
}
