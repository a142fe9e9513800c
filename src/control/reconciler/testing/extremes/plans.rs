//! Checks and executes the plans for an extreme cluster.

use crate::testing::Cluster;
use crate::{Action, Plan};

/// Chains allowed per plan for creations and deletions.
const MAX_BASE_CHAINS: usize = 2 * crate::plan::BURST;
/// Additional chains allowed per existing object.
const MAX_CHAINS_PER_OBJECT: usize = 8;

/// Panics if a plan is larger than the number of existing objects justifies.
pub fn check_size(cluster: &Cluster, plan: &Plan, context: &str) {
    let object_count: usize = cluster.view().tables().map(|(_, table)| table.len()).sum();
    let chains = plan.all_chains().count();
    let max = MAX_BASE_CHAINS + MAX_CHAINS_PER_OBJECT * object_count;
    assert!(chains <= max, "{context}: {chains} chains, and {object_count} objects exist");
    let longest = plan.all_chains().map(Vec::len).max().unwrap_or(0);
    assert!(longest <= 16, "{context}: a chain of {longest} actions");
}

/// Executes the first chains of a plan, so that the cluster evolves but stays small.
pub fn execute_some(cluster: &mut Cluster, plan: &Plan) {
    for chain in plan.all_chains().take(8) {
        for action in chain.iter().filter(|action| !matches!(action, Action::Event(_))) {
            if cluster.execute(action).is_err() {
                break;
            }
        }
    }
}
