//! Finds the invariants that a set of runs did not exercise.
//!
//! Two groups of checks are not required, because they belong to other lanes of `scripts/test.sh`:
//!
//! - `endurance`: the leak checks, which compare many rounds on one cluster, and the checks of its additional load.
//! - `opensearch`: the delivery of logs, which a chaos run checks only if `--opensearch` names a server.

use super::{DISK_STALL_INVARIANT, NOT_EXERCISED, check_all};
use crate::record::RunRecord;
use crate::report::SavedCheck;

/// The name of every invariant that a chaos run can report.
pub fn invariant_names() -> Vec<String> {
    let results = check_all(&RunRecord::default());

    results.into_iter().map(|result| result.name).chain([DISK_STALL_INVARIANT.to_owned()]).collect()
}

/// The invariants without a verdict that exercised them. One run must exercise all parts of an invariant.
pub fn unexercised_invariants(verdicts: &[SavedCheck]) -> Vec<String> {
    let is_exercised =
        |name: &str| verdicts.iter().any(|verdict| verdict.name == name && !verdict.basis.contains(NOT_EXERCISED));

    invariant_names().into_iter().filter(|name| !is_exercised(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(name: &str, basis: &str) -> SavedCheck {
        SavedCheck { name: name.to_owned(), holds: true, basis: basis.to_owned() }
    }

    #[test]
    fn invariant_is_reported_until_one_run_exercises_all_its_parts() {
        let names = invariant_names();
        assert!(names.iter().any(|name| name == DISK_STALL_INVARIANT));

        for missing in &names {
            let others = names.iter().filter(|name| *name != missing);
            let mut verdicts: Vec<SavedCheck> = others.map(|name| verdict(name, "1 times")).collect();
            assert_eq!(unexercised_invariants(&verdicts), [missing.as_str()]);

            verdicts.push(verdict(missing, NOT_EXERCISED));
            verdicts.push(verdict(missing, &format!("dead: 1 times; stopped: {NOT_EXERCISED}")));
            assert_eq!(unexercised_invariants(&verdicts), [missing.as_str()]);

            verdicts.push(verdict(missing, "1 times"));
            assert!(unexercised_invariants(&verdicts).is_empty());
        }
    }
}
