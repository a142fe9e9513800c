//! Progress output of `up`: one line per step, updated in place on a terminal.

use std::io::{IsTerminal, Write};
use std::time::Instant;

/// Prints progress to standard error.
pub struct Progress {
    is_terminal: bool,
    start: Instant,
    step: Option<String>,
}

#[derive(PartialEq, Eq)]
enum StepState {
    Running,
    Done,
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    /// Starts the clock.
    pub fn new() -> Self {
        Self { is_terminal: std::io::stderr().is_terminal(), start: Instant::now(), step: None }
    }

    /// Begins a step.
    pub fn begin(&mut self, step: &str) {
        self.step = Some(step.to_owned());
        self.draw("", StepState::Running);
    }

    /// Shows the state of the current step; only on a terminal.
    pub fn update(&self, state: &str) {
        if self.is_terminal {
            self.draw(state, StepState::Running);
        }
    }

    /// Finishes the current step.
    pub fn done(&mut self, state: &str) {
        self.draw(state, StepState::Done);
        self.step = None;
    }

    /// Prints a separate line.
    pub fn note(&self, text: &str) {
        eprintln!("      {text}");
    }

    fn draw(&self, state: &str, step_state: StepState) {
        let Some(step) = &self.step else { return };

        let is_done = step_state == StepState::Done;
        let seconds = self.start.elapsed().as_secs_f32();
        let separator = if state.is_empty() { "" } else { ": " };
        let mark = match (self.is_terminal, is_done) {
            (true, true) => "\x1b[32m✓\x1b[0m",
            (false, true) => "ok",
            _ => "..",
        };

        let mut out = std::io::stderr().lock();
        // Ignore write errors: they mean that the reader is gone.
        let _ = if self.is_terminal {
            write!(out, "\r\x1b[K{seconds:5.1} {mark} {step}{separator}{state}{}", if is_done { "\n" } else { "" })
        } else if is_done {
            writeln!(out, "{seconds:5.1} {mark} {step}{separator}{state}")
        } else {
            Ok(())
        };
        let _ = out.flush();
    }
}
