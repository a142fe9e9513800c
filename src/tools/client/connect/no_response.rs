//! Why a server did not respond, short enough for a table cell.

use raftsman_util::error::error_chain;
use std::error::Error;
use std::io::{self, ErrorKind};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoResponse {
    /// The machine is up, but nothing listens on the port.
    #[error("refused")]
    Refused,
    /// The request timed out, or the host is unreachable.
    #[error("no response")]
    TimedOut,
    /// The text of an error that callers only show.
    #[error("{0}")]
    Other(String),
}

impl NoResponse {
    /// Classifies an error by its source chain.
    pub fn from_error(error: &(dyn Error + 'static)) -> Self {
        let mut next = Some(error);
        while let Some(inner) = next {
            let io = inner.downcast_ref::<io::Error>();
            match io.map(io::Error::kind) {
                Some(ErrorKind::ConnectionRefused) => return Self::Refused,
                Some(ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => {
                    return Self::TimedOut;
                }
                _ => {}
            }

            // `io::Error::source` skips the wrapped error and returns that error's source.
            let wrapped = io.and_then(io::Error::get_ref).map(|error| error as &(dyn Error + 'static));
            next = wrapped.or_else(|| inner.source());
        }

        Self::Other(error_chain(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_io_errors() {
        let of = |kind: ErrorKind| NoResponse::from_error(&io::Error::other(io::Error::from(kind))).to_string();
        assert_eq!(NoResponse::from_error(&io::Error::from(ErrorKind::ConnectionRefused)), NoResponse::Refused);
        assert_eq!(of(ErrorKind::HostUnreachable), "no response");
        assert_eq!(of(ErrorKind::TimedOut), "no response");
        assert!(
            matches!(NoResponse::from_error(&io::Error::other("odd")), NoResponse::Other(reason) if reason == "odd")
        );
    }
}
