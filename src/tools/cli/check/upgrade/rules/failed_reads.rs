//! A list that could not be read may hide any finding.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{FailedRead, Snapshot};

pub(super) const RULE: Rule = Rule { reads: &[], judge };

const REMEDY: &str = "Run the check again, as a user who may list these in all namespaces.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let entry = |FailedRead { source, error }: &FailedRead| {
        Problem::finding(format!("not checked: {error}"), REMEDY).about(source.plural)
    };

    snapshot.failed_reads.iter().map(entry).collect()
}
