//! Why a host failed to serve an image. Another endpoint or another credential may still succeed.

use super::address_filter::ForbiddenAddress;
use super::client::error_hint;
use crate::interface::RuntimeError;
use raftsman_util::error::error_chain;
use reqwest::StatusCode;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    /// There was no complete response. The whole chain is shown, because it tells DNS, connection and certificate
    /// failures apart.
    #[error("{host}: {}{}", error_chain(source), error_hint(source))]
    Transport { host: String, source: reqwest::Error },
    /// An error response, with the message in its body.
    #[error("{host} answered {status}{}", message.as_ref().map(|message| format!(": {message}")).unwrap_or_default())]
    Status { host: String, status: StatusCode, message: Option<String> },
    #[error("{host}: {source}")]
    Protocol { host: String, source: ProtocolError },
    /// A peer's stream of a blob broke.
    #[error("another node: {0}")]
    Peer(#[source] RuntimeError),
    /// The host served an image that is unusable: a [`RuntimeError::ImagePull`].
    #[error(transparent)]
    Content(RuntimeError),
}

/// A request that must not be sent, or a response that does not fit it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProtocolError {
    #[error(transparent)]
    InvalidUrl(#[from] url::ParseError),
    #[error(transparent)]
    ForbiddenAddress(#[from] ForbiddenAddress),
    #[error("refers to {target}, a loopback or link-local address")]
    HostScopedReferral { target: String },
    #[error("too many redirects")]
    TooManyRedirects,
    #[error("credentials contain a line break")]
    InvalidCredentials,
    #[error("failed to get a token from {realm:?}: {source}")]
    Token { realm: String, source: TokenError },
    #[error("the response is longer than {limit} bytes")]
    TooLong { limit: usize },
    #[error("requested {digest} from byte {offset}, but received range {range:?}")]
    WrongRange { digest: String, offset: u64, range: Option<String> },
    #[error("sent sha256:{actual_hex} for {digest}")]
    WrongDigest { digest: String, actual_hex: String },
    #[error("there is no image for linux/{}", std::env::consts::ARCH)]
    NoImageForPlatform,
    #[error("none has {digest}")]
    NotOnPeers { digest: String },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error(transparent)]
    InvalidRealm(#[from] url::ParseError),
    #[error("credentials are sent over https only")]
    PlainHttp,
    #[error("the response contains no token")]
    NoToken,
}

impl RegistryError {
    /// Stands for the host in the errors of a pull from peers alone.
    pub(crate) const PEERS: &str = "the other nodes";

    pub(crate) fn protocol(host: &str, source: impl Into<ProtocolError>) -> Self {
        Self::Protocol { host: host.to_owned(), source: source.into() }
    }

    /// The URL is removed, because it may contain a signed token.
    pub(super) fn transport(host: &str, source: reqwest::Error) -> Self {
        Self::Transport { host: host.to_owned(), source: source.without_url() }
    }

    /// Whether authentication or authorization failed.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Status { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. })
    }

    pub(crate) fn is_retryable(&self) -> bool {
        match self {
            Self::Status { status, .. } => status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS,
            _ => true,
        }
    }
}
