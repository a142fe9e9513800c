//! Whether enough masters answer: more than half of those that vote must run and reach one another, or nothing is read or written.

use crate::members::Row;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;

/// The masters that vote, by whether they answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quorum {
    answering: Vec<String>,
    silent: Vec<String>,
}

impl Quorum {
    /// By what masters say of themselves at `/raftsman/v1/status`; the one that knows most says who votes. `None`: nobody does.
    pub fn of(statuses: &[Value]) -> Option<Self> {
        // A master that is still joining has a term, but no members yet.
        let informed = statuses.iter().filter(|status| status["members"].as_array().is_some_and(|all| !all.is_empty()));
        let newest = informed.max_by_key(|status| (status["term"].as_u64(), status["committed"].as_u64()))?;
        let answering: BTreeSet<u64> = statuses.iter().filter_map(|status| status["member"].as_u64()).collect();
        let members = newest["members"].as_array()?.iter().filter(|member| member["voter"] == true);
        Some(Self::among(members.map(|member| {
            let name = member["name"].as_str().unwrap_or_default().to_owned();
            (name, member["id"].as_u64().is_some_and(|id| answering.contains(&id)))
        })))
    }

    /// By what one master says of all at `/raftsman/v1/members`.
    pub fn of_rows<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Self {
        let voters = rows.into_iter().filter(|row| row.voter);
        Self::among(voters.map(|row| (row.name.clone(), row.error.is_none())))
    }

    fn among(voters: impl Iterator<Item = (String, bool)>) -> Self {
        let (answering, silent): (Vec<_>, Vec<_>) = voters.partition(|(_, answers)| *answers);
        let names = |all: Vec<(String, bool)>| all.into_iter().map(|(name, _)| name).collect();
        Self { answering: names(answering), silent: names(silent) }
    }

    /// How many must answer.
    pub fn needed(&self) -> usize {
        (self.answering.len() + self.silent.len()) / 2 + 1
    }

    /// Too few do.
    pub fn is_lost(&self) -> bool {
        self.answering.len() < self.needed()
    }
}

impl fmt::Display for Quorum {
    /// `of the 3 masters that vote only m1 answers, and 2 are needed: start m2 or m3`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.answering.len() + self.silent.len();
        let who = match &self.answering[..] {
            [] => "none answers".to_owned(),
            [one] => format!("only {one} answers"),
            several => format!("only {} answer", several.join(", ")),
        };
        let missing = self.needed().saturating_sub(self.answering.len());
        let start = match missing {
            0 => String::new(),
            1 => format!(": start {}", self.silent.join(" or ")),
            _ if missing == self.silent.len() => format!(": start {}", self.silent.join(" and ")),
            _ => format!(": start {missing} of {}", self.silent.join(", ")),
        };
        write!(f, "of the {all} masters that vote {who}, and {} are needed{start}", self.needed())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    fn quorum(answering: &[&str], silent: &[&str]) -> Quorum {
        let names = |all: &[&str]| all.iter().map(|name| (*name).to_owned()).collect();
        Quorum { answering: names(answering), silent: names(silent) }
    }

    #[test]
    fn what_is_missing_is_said_with_what_to_start() {
        for (answering, silent, lost, says) in [
            (&["m1"][..], &["m2", "m3"][..], true, "only m1 answers, and 2 are needed: start m2 or m3"),
            (&["m1"], &["m2"], true, "the 2 masters that vote only m1 answers, and 2 are needed: start m2"),
            (&["m1", "m4"], &["m2", "m3", "m5"], true, "only m1, m4 answer, and 3 are needed: start m2 or m3 or m5"),
            (&["m1"], &["m2", "m3", "m4", "m5"], true, "and 3 are needed: start 2 of m2, m3, m4, m5"),
            (&[], &["m1", "m2", "m3"], true, "none answers, and 2 are needed: start 2 of m1, m2, m3"),
            (&["m1", "m2"], &["m3"], false, "and 2 are needed"),
            (&["m1"], &[], false, "and 1 are needed"),
        ] {
            let quorum = quorum(answering, silent);
            assert_eq!(quorum.is_lost(), lost, "{quorum}");
            assert!(quorum.to_string().ends_with(says), "{quorum}");
        }
    }

    #[test]
    fn the_master_that_knows_most_says_who_votes() {
        let member = |id: u64, voter: bool| json!({"id": id, "name": format!("m{id}"), "voter": voter});
        let old = json!({"member": 1, "term": 3, "committed": 9, "members": [member(1, true)]});
        let all = json!([member(1, true), member(2, true), member(3, true), member(4, false)]);
        let new = json!({"member": 4, "term": 3, "committed": 12, "members": all});
        // The learner answers, and does not vote; a virtual address answers as one of them.
        assert_eq!(Quorum::of(&[old.clone(), new, old]).unwrap(), quorum(&["m1"], &["m2", "m3"]));
        assert_eq!(Quorum::of(&[]), None);
        assert_eq!(Quorum::of(&[json!({"member": 5, "term": 4, "members": []})]), None);
    }
}
