//! A host that is down now can come back with a release outside the upgrade window.

use super::Rule;
use crate::check::upgrade::hosts::is_silent;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use raftsman_api::release::OLDEST_RELEASE;

pub(super) const RULE: Rule = Rule { reads: &[], judge };

const NODE_REMEDY: &str = "Stop its pods and install the new binary before it starts again, or delete the Node.";
const MASTER_REMEDY: &str = "Repair it, or remove it with `raftsman members remove`.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let hosts = &snapshot.hosts;
    let mut entries = Vec::new();

    for node in hosts.old_nodes().filter(|node| is_silent(node)) {
        let text =
            format!("is down, and last ran a release older than {OLDEST_RELEASE}, which the masters will refuse");
        entries.push(Problem::finding(text, NODE_REMEDY).of(node));
    }

    // No finding: its level shows that it was inside the window, and no master restarts while a voter is down.
    for master in hosts.masters.iter().filter(|master| master.version.is_none()) {
        let problem = Problem::unknown("does not report its release", MASTER_REMEDY);
        entries.push(problem.about(format!("master {}", master.name)));
    }

    entries
}
