//! The question that a command asks before it destroys something.

use anyhow::{Context, ensure};
use raftsman_client::out;
use std::io::{BufRead, IsTerminal as _};

/// A loss that the user must confirm, on a terminal or with a flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// A clause that names what is lost, such as "the plan removes m1".
    pub consequence: String,
    /// What confirms it without a terminal.
    pub flag: String,
}

impl Question {
    /// A question that `--yes` answers.
    pub fn new(consequence: impl Into<String>) -> Self {
        Self { consequence: consequence.into(), flag: "--yes".to_owned() }
    }

    /// Asks on the terminal. A pipe is never read, because its content was not meant as an answer.
    ///
    /// # Errors
    /// There is no terminal, or the answer is not yes.
    pub fn ask(&self) -> anyhow::Result<()> {
        let input = std::io::stdin();
        self.ask_on(input.is_terminal().then(|| input.lock()))
    }

    fn ask_on(&self, terminal: Option<impl BufRead>) -> anyhow::Result<()> {
        let Self { consequence, flag } = self;
        let mut terminal = terminal
            .with_context(|| format!("{consequence}; there is no terminal to ask on, so confirm it with {flag}"))?;

        out!("Warning: {consequence}.\nContinue? (y/N): ");
        let mut reply = String::new();
        terminal.read_line(&mut reply).context("failed to read the answer")?;

        ensure!(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"), "cancelled");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_on_a_terminal_confirms() {
        let question = Question::new("the plan removes m1");
        for (reply, confirms) in [("y\n", true), (" YES\n", true), ("\n", false), ("", false), ("yep\n", false)] {
            assert_eq!(question.ask_on(Some(reply.as_bytes())).is_ok(), confirms, "{reply:?}");
        }

        let error = question.ask_on(None::<&[u8]>).unwrap_err().to_string();
        assert!(error.starts_with("the plan removes m1") && error.ends_with("confirm it with --yes"), "{error}");
    }
}
