//! Asks a host's network whether addresses are in use.

use crate::plan::ClaimedAddress;
use crate::problem::Problem;
use crate::remote::{Remote, Script};

/// One problem for each of `claims` that another machine answers for.
pub async fn check_unused(host: &str, remote: &dyn Remote, claims: &[ClaimedAddress]) -> Vec<Problem> {
    let addresses: Vec<String> = claims.iter().map(|claim| claim.address.to_string()).collect();
    let mut script = Script::default();
    script.set("addresses", &addresses.join(" ")).code(include_str!("neighbors.sh"));

    let output = match remote.run(&script).await {
        Ok(output) => output,
        Err(error) => return vec![error.into_problem(host)],
    };

    let conflict = |line: &str| {
        let (address, mac) = line.split_once(' ')?;
        let claim = claims.iter().find(|claim| claim.address.to_string() == address)?;

        Some(claim.in_use(host, &format!("the machine with the MAC address {mac}")))
    };

    output.lines().filter_map(conflict).collect()
}
