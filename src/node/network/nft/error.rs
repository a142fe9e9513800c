//! Errors of the netfilter netlink socket.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum NftError {
    /// The kernel rejected an operation, and with it the whole batch.
    #[error("{op}: {errno}{}", hint(.detail))]
    Rejected {
        /// The rejected operation.
        op: String,
        errno: io::Error,
        /// The kernel's extended message, if it gave one.
        detail: Option<String>,
    },
    /// The socket failed.
    #[error("netfilter socket: {0}")]
    Socket(#[from] io::Error),
    /// The kernel's response was unexpected.
    #[error("netfilter socket: {0}")]
    Protocol(&'static str),
}

fn hint(detail: &Option<String>) -> String {
    detail.as_ref().map(|d| format!(" ({d})")).unwrap_or_default()
}

impl NftError {
    /// The OS error number, if there is one.
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Rejected { errno: error, .. } | Self::Socket(error) => error.raw_os_error(),
            Self::Protocol(_) => None,
        }
    }
}
