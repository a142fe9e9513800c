//! Fatal errors of a master.

/// An error that stops the process; the message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum MasterError {
    /// The configuration is inconsistent.
    #[error("configuration: {0}")]
    Config(String),
    /// A key or certificate cannot be read.
    #[error("{0}; create it with `raftsman pki`")]
    Pki(raftsman_pki::PkiError),
    /// A port cannot be listened on.
    #[error("cannot listen on {address}: {reason}; is another process using it?")]
    Listen {
        /// Address and port.
        address: String,
        reason: String,
    },
    /// The store cannot be opened or failed.
    #[error("store: {0}")]
    Store(String),
    /// A server failed.
    #[error("{0}")]
    Server(String),
}

impl From<raftsman_pki::PkiError> for MasterError {
    fn from(error: raftsman_pki::PkiError) -> Self {
        Self::Pki(error)
    }
}
