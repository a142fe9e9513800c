//! `--dry-run`.

use clap::ValueEnum;

/// Dry-run mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// Apply the change
    #[default]
    None,
    /// Only print what would be sent
    Client,
    /// Have the server validate the request without persisting it
    Server,
}

impl DryRun {
    /// The value of a request's `dryRun`.
    pub fn parameter(self) -> Option<String> {
        (self == Self::Server).then(|| "All".to_owned())
    }

    /// Suffix of the output line, as in kubectl.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Client => " (dry run)",
            Self::Server => " (server dry run)",
        }
    }
}
