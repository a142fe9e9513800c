//! A step that consists of several actions on one cluster. Each action meets what the earlier ones have left, which a new
//! cluster would hide.
//!
//! `RAFTSMAN_ACTIONS` names the actions to run, in order and separated by spaces. By default, all run.

use crate::environment;
use anyhow::{Context, Result};
use std::time::Instant;

const ACTIONS_VARIABLE: &str = "RAFTSMAN_ACTIONS";

pub struct Sequence<A> {
    actions: Vec<(&'static str, A)>,
}

impl<A: Copy> Sequence<A> {
    /// The actions that the environment selects among `all`.
    pub fn select(all: &[(&'static str, A)]) -> Result<Self> {
        Self::of_names(all, &environment::text(ACTIONS_VARIABLE).unwrap_or_default())
    }

    fn of_names(all: &[(&'static str, A)], names: &str) -> Result<Self> {
        if names.trim().is_empty() {
            return Ok(Self { actions: all.to_vec() });
        }

        let mut actions = Vec::new();
        for wanted in names.split_whitespace() {
            let action = all.iter().find(|(name, _)| *name == wanted);
            actions.push(*action.with_context(|| format!("unknown action {wanted:?}; choose among: {}", list(all)))?);
        }

        Ok(Self { actions })
    }

    /// Stops at the first failure, because the later actions would start from an unknown state.
    pub fn run(&self, mut perform: impl FnMut(A) -> Result<()>) -> Result<()> {
        for (index, &(name, action)) in self.actions.iter().enumerate() {
            let start = Instant::now();

            perform(action).with_context(|| {
                let so_far = list(&self.actions[..=index]);
                let left = self.actions.len() - index - 1;
                format!("action {name} ({left} more did not run; repeat with {ACTIONS_VARIABLE}='{so_far}')")
            })?;
            println!("        {name}: done in {:.1} s", start.elapsed().as_secs_f32());
        }

        Ok(())
    }
}

fn list<A>(actions: &[(&str, A)]) -> String {
    let names: Vec<&str> = actions.iter().map(|(name, _)| *name).collect();

    names.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::ensure;

    const ALL: &[(&str, u8)] = &[("one", 1), ("two", 2), ("three", 3)];

    #[test]
    fn names_select_and_order_the_actions() {
        assert_eq!(Sequence::of_names(ALL, "").unwrap().actions, ALL);
        assert_eq!(Sequence::of_names(ALL, "three one").unwrap().actions, [("three", 3), ("one", 1)]);
    }

    #[test]
    fn an_unknown_name_is_refused() {
        let Err(error) = Sequence::of_names(ALL, "one tw") else { panic!("the name was accepted") };

        assert_eq!(error.to_string(), r#"unknown action "tw"; choose among: one two three"#);
    }

    #[test]
    fn a_failure_ends_the_sequence_and_says_how_to_repeat_it() {
        let mut performed = Vec::new();
        let result = Sequence::of_names(ALL, "").unwrap().run(|number| {
            performed.push(number);
            ensure!(number != 2, "broken");
            Ok(())
        });

        let expected = "action two (1 more did not run; repeat with RAFTSMAN_ACTIONS='one two'): broken";
        assert_eq!(format!("{:#}", result.unwrap_err()), expected);
        assert_eq!(performed, [1, 2]);
    }
}
