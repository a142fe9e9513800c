//! Quorum status. A majority of the voters must run and reach each other, or nothing can be read or written.

use crate::member::MemberRow;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;

/// Names of the voting masters, split by whether they respond.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quorum {
    reachable: Vec<String>,
    unreachable: Vec<String>,
}

impl Quorum {
    /// From the masters' own `/raftsman/v1/status`. The most up-to-date one defines the voters. `None` if none knows
    /// the members.
    pub fn from_statuses(statuses: &[Value]) -> Option<Self> {
        // A master that is still joining has a term, but no members yet.
        let informed = statuses.iter().filter(|status| status["members"].as_array().is_some_and(|all| !all.is_empty()));
        let newest = informed.max_by_key(|status| (status["term"].as_u64(), status["committed"].as_u64()))?;
        let reachable: BTreeSet<u64> = statuses.iter().filter_map(|status| status["member"].as_u64()).collect();
        let members = newest["members"].as_array()?.iter().filter(|member| member["voter"] == true);
        Some(Self::from_voters(members.map(|member| {
            let name = member["name"].as_str().unwrap_or_default().to_owned();
            (name, member["id"].as_u64().is_some_and(|id| reachable.contains(&id)))
        })))
    }

    /// From one master's `/raftsman/v1/members`.
    pub fn from_rows<'a>(rows: impl IntoIterator<Item = &'a MemberRow>) -> Self {
        let voters = rows.into_iter().filter(|row| row.voter);
        Self::from_voters(voters.map(|row| (row.name.clone(), row.error.is_none())))
    }

    fn from_voters(voters: impl Iterator<Item = (String, bool)>) -> Self {
        let (reachable, unreachable): (Vec<_>, Vec<_>) = voters.partition(|(_, is_reachable)| *is_reachable);
        let names = |all: Vec<(String, bool)>| all.into_iter().map(|(name, _)| name).collect();
        Self { reachable: names(reachable), unreachable: names(unreachable) }
    }

    /// The size of a majority.
    pub fn needed(&self) -> usize {
        (self.reachable.len() + self.unreachable.len()) / 2 + 1
    }

    pub fn is_lost(&self) -> bool {
        self.reachable.len() < self.needed()
    }
}

impl fmt::Display for Quorum {
    /// `1 of 3 voting masters reachable (m1), quorum requires 2: start m2 or m3`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.reachable.len() + self.unreachable.len();
        let count = self.reachable.len();
        let names = if count == 0 { String::new() } else { format!(" ({})", self.reachable.join(", ")) };
        let missing = self.needed().saturating_sub(self.reachable.len());
        let start = match missing {
            0 => String::new(),
            1 => format!(": start {}", self.unreachable.join(" or ")),
            _ if missing == self.unreachable.len() => format!(": start {}", self.unreachable.join(" and ")),
            _ => format!(": start {missing} of {}", self.unreachable.join(", ")),
        };
        write!(f, "{count} of {all} voting masters reachable{names}, quorum requires {}{start}", self.needed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn quorum(reachable: &[&str], unreachable: &[&str]) -> Quorum {
        let names = |all: &[&str]| all.iter().map(|name| (*name).to_owned()).collect();
        Quorum { reachable: names(reachable), unreachable: names(unreachable) }
    }

    #[test]
    fn message_names_masters_to_start() {
        for (reachable, unreachable, lost, expected) in [
            (&["m1"][..], &["m2", "m3"][..], true, "(m1), quorum requires 2: start m2 or m3"),
            (&["m1"], &["m2"], true, "1 of 2 voting masters reachable (m1), quorum requires 2: start m2"),
            (&["m1", "m4"], &["m2", "m3", "m5"], true, "(m1, m4), quorum requires 3: start m2 or m3 or m5"),
            (&["m1"], &["m2", "m3", "m4", "m5"], true, "quorum requires 3: start 2 of m2, m3, m4, m5"),
            (
                &[],
                &["m1", "m2", "m3"],
                true,
                "0 of 3 voting masters reachable, quorum requires 2: start 2 of m1, m2, m3",
            ),
            (&["m1", "m2"], &["m3"], false, "quorum requires 2"),
            (&["m1"], &[], false, "quorum requires 1"),
        ] {
            let quorum = quorum(reachable, unreachable);
            assert_eq!(quorum.is_lost(), lost, "{quorum}");
            assert!(quorum.to_string().ends_with(expected), "{quorum}");
        }
    }

    #[test]
    fn newest_status_defines_voters() {
        let member = |id: u64, voter: bool| json!({"id": id, "name": format!("m{id}"), "voter": voter});
        let old = json!({"member": 1, "term": 3, "committed": 9, "members": [member(1, true)]});
        let all = json!([member(1, true), member(2, true), member(3, true), member(4, false)]);
        let new = json!({"member": 4, "term": 3, "committed": 12, "members": all});
        // The learner responds but does not vote; a virtual IP responds as one of the masters.
        assert_eq!(Quorum::from_statuses(&[old.clone(), new, old]).unwrap(), quorum(&["m1"], &["m2", "m3"]));
        assert_eq!(Quorum::from_statuses(&[]), None);
        assert_eq!(Quorum::from_statuses(&[json!({"member": 5, "term": 4, "members": []})]), None);
    }
}
