//! The paths that are rightly in no schema, from `exceptions.yaml`.

use crate::tokens::Literal;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exception {
    reason: String,
    files: Vec<String>,
    /// `None` allows any path in the files.
    paths: Option<Vec<String>>,
}

impl Exception {
    pub fn allows(&self, path: &Literal<'_>) -> bool {
        let is_in_files = self.files.iter().any(|prefix| path.file.starts_with(prefix));

        is_in_files && self.paths.as_ref().is_none_or(|paths| paths.iter().any(|listed| listed == path.text))
    }

    /// The files and paths of this entry that excuse none of the invalid paths.
    pub fn unused_parts(&self, invalid: &[Literal<'_>]) -> Vec<String> {
        let allowed: Vec<_> = invalid.iter().filter(|path| self.allows(path)).collect();

        let files = self.files.iter().filter(|prefix| !allowed.iter().any(|path| path.file.starts_with(*prefix)));
        let paths = self.paths.iter().flatten().filter(|listed| !allowed.iter().any(|path| path.text == *listed));

        files.chain(paths).map(|part| format!("{part} ({})", self.reason)).collect()
    }
}
