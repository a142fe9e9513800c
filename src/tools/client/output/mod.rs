//! Command output: tables, objects, warnings and errors.

mod format;
mod go_template;
mod print_flags;
mod terminal;
pub mod warnings;

use crate::connect::ClientError;
use raftsman_util::error::error_chain;
use std::io::Write as _;

pub use format::{Format, FormatError, ObjectPrinter};
pub use go_template::GoTemplate;
pub use print_flags::PrintFlags;
pub use terminal::{escape, first_line};

/// `print!` for a command's output. Control characters are escaped, and the process exits quietly when the reader has gone
/// (`raftsman get pods | head`).
#[macro_export]
macro_rules! out {
    ($($text:tt)*) => { $crate::output::write(format_args!($($text)*)) };
}

/// `println!` with the behavior of [`out!`].
#[macro_export]
macro_rules! outln {
    () => { $crate::out!("\n") };
    ($($text:tt)*) => { $crate::out!("{}\n", format_args!($($text)*)) };
}

/// The shell's exit code for a process killed by a closed pipe (128 + SIGPIPE).
const BROKEN_PIPE_EXIT_CODE: i32 = 141;

/// Prints to standard output; see [`out!`].
pub fn write(text: std::fmt::Arguments<'_>) {
    write_verbatim(&escape(&text.to_string()));
}

/// Prints data that a program reads, such as a template's result, without escaping it.
pub fn write_verbatim(text: &str) {
    let mut out = std::io::stdout().lock();
    if let Err(error) = out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        exit_on_write_error(&error);
    }
}

/// Exits after a failed write to standard output; silently if the pipe was closed.
pub fn exit_on_write_error(error: &std::io::Error) -> ! {
    if error.kind() == std::io::ErrorKind::BrokenPipe {
        std::process::exit(BROKEN_PIPE_EXIT_CODE);
    }
    write_diagnostic(format_args!("error: cannot write to standard output: {error}"));
    std::process::exit(1)
}

/// Prints a line to standard error. Unlike `eprintln!`, it does not panic if the pipe was closed.
fn write_diagnostic(line: std::fmt::Arguments<'_>) {
    writeln!(std::io::stderr(), "{line}").ok();
}

/// Aligns rows in columns three spaces apart, as kubectl does.
pub fn columns<R: AsRef<[String]>>(rows: &[R]) -> String {
    let mut widths: Vec<usize> = Vec::new();
    for row in rows {
        for (index, cell) in row.as_ref().iter().enumerate() {
            let width = escape(cell).chars().count();
            match widths.get_mut(index) {
                Some(widest) => *widest = (*widest).max(width),
                None => widths.push(width),
            }
        }
    }

    let mut text = String::new();
    for row in rows {
        text.push_str(&padded(row.as_ref(), &widths));
    }
    text
}

/// Formats one row with at least these column widths.
pub fn padded(cells: &[String], widths: &[usize]) -> String {
    let mut line = String::new();
    for (index, cell) in cells.iter().enumerate() {
        let cell = escape(cell);
        line.push_str(&cell);
        if index + 1 < cells.len() {
            let width = widths.get(index).copied().unwrap_or_default();
            line.push_str(&" ".repeat(width.saturating_sub(cell.chars().count()) + 3));
        }
    }

    line.truncate(line.trim_end().len());
    line.push('\n');
    line
}

/// Formats an error and its causes without repetition, escaped for a terminal.
pub fn format_error(error: &anyhow::Error) -> String {
    escape(&error_chain(error.as_ref())).into_owned()
}

/// Prints an error to standard error. Server errors appear as in kubectl.
pub fn print_error(error: &anyhow::Error) {
    write_diagnostic(format_args!("{}{}", error_prefix(error), format_error(error)));
}

fn error_prefix(error: &anyhow::Error) -> &'static str {
    // Only the outermost error counts: added context comes first in the message.
    let outermost = error.chain().next().and_then(|outermost| outermost.downcast_ref::<ClientError>());
    if outermost.is_some_and(ClientError::has_server_prefix) { "" } else { "error: " }
}

/// Prints and records the errors of a command that continues after one.
#[derive(Debug, Default)]
pub struct ErrorReporter {
    failed: bool,
}

impl ErrorReporter {
    pub fn report(&mut self, error: &anyhow::Error) {
        self.failed = true;
        print_error(error);
    }

    /// Whether no error was reported.
    pub fn is_clean(&self) -> bool {
        !self.failed
    }

    /// Failure if any error was reported.
    pub fn exit_code(&self) -> std::process::ExitCode {
        if self.failed { std::process::ExitCode::FAILURE } else { std::process::ExitCode::SUCCESS }
    }
}

/// A number with a regular English noun, such as `1 host` or `2 hosts`.
pub fn pluralize(number: u64, noun: &str) -> String {
    let suffix = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{suffix}")
}

#[cfg(test)]
mod tests {
    use super::{ClientError, error_prefix, format_error};

    #[test]
    fn only_server_errors_are_printed_without_a_prefix() {
        let status = |reason: &str| {
            anyhow::Error::from(ClientError::Status(Box::new(serde_json::json!({"reason": reason, "message": "m"}))))
        };
        assert_eq!(error_prefix(&status("NotFound")), "");
        assert_eq!(error_prefix(&status("")), "");
        assert_eq!(error_prefix(&status("Invalid")), "error: ");
        assert_eq!(error_prefix(&status("NotFound").context("a.yaml")), "error: ");
    }

    #[test]
    fn a_cause_is_named_once() {
        let cause = || std::io::Error::other("disk full");
        let named = anyhow::Error::new(cause()).context("write a: disk full").context("backup");
        assert_eq!(format_error(&named), "backup: write a: disk full");
        assert_eq!(format_error(&anyhow::Error::new(cause()).context("write a")), "write a: disk full");

        let quoted = anyhow::Error::new(cause()).context("write a (disk full); free some space");
        assert_eq!(format_error(&quoted), "write a (disk full); free some space");
    }

    #[test]
    fn errors_carry_no_escape_sequences() {
        assert_eq!(format_error(&anyhow::anyhow!("denied: \x1b]0;title")), "denied: ^[]0;title");
    }
}
