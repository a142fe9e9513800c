use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the volume in {} already exists; remove it first", .0.display())]
    Exists(PathBuf),
    #[error("the volume in {} is still mounted or open; stop the processes that use it", .0.display())]
    InUse(PathBuf),
    #[error("the volume in {} is not mounted", .0.display())]
    NotMounted(PathBuf),
    #[error("the volume in {} already holds data, so it is not formatted", .0.display())]
    NotBlank(PathBuf),
    #[error("another engine is serving the volume in {}; stop it first", .0.display())]
    AlreadyServed(PathBuf),
    /// The keeper and the engine were dead at the same time, or the volume was never created.
    #[error("the volume in {} has no keeper; remove it, and create it again", .0.display())]
    NoKeeper(PathBuf),
    #[error("failed to {operation} {}: {source}", path.display())]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
}

pub(crate) trait Context<T> {
    /// `operation` completes "failed to ... PATH".
    fn context(self, operation: &'static str, path: &Path) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, operation: &'static str, path: &Path) -> Result<T, Error> {
        self.map_err(|source| Error::Io { operation, path: path.to_owned(), source: source.into() })
    }
}
