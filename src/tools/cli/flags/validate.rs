//! `--validate`.

use clap::ValueEnum;

/// How the server handles unknown fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Validate {
    /// Reject the request
    #[default]
    #[value(alias = "true")]
    Strict,
    /// Drop unknown fields with a warning
    Warn,
    /// Drop unknown fields silently
    #[value(alias = "false")]
    Ignore,
}

impl Validate {
    /// The value of a request's `fieldValidation`.
    pub fn parameter(self) -> Option<String> {
        let value = match self {
            Self::Strict => "Strict",
            Self::Warn => "Warn",
            Self::Ignore => "Ignore",
        };
        Some(value.to_owned())
    }
}
