//! Why a rule of a Gateway API route is not served as written. The message appears in the route's status.

use crate::plan::regex_budget::RejectedRegex;
use http::method::InvalidMethod;
use http::status::InvalidStatusCode;

#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    #[error("unknown field {0:?}")]
    UnknownField(String),
    #[error("malformed rule: {0}")]
    Malformed(String),

    #[error("unsupported path type {0:?}; use PathPrefix, Exact or RegularExpression")]
    PathType(String),
    #[error("unsupported method match type {0:?}; use Exact or RegularExpression")]
    MethodMatchType(String),
    #[error("unsupported match type {kind:?} for {name:?}; use Exact or RegularExpression")]
    MatchType { kind: String, name: String },
    #[error(transparent)]
    Regex(#[from] RejectedRegex),
    #[error(transparent)]
    Method(#[from] InvalidMethod),
    #[error("invalid header name {0:?}")]
    HeaderName(String),
    #[error("invalid header value {0:?}")]
    HeaderValue(String),

    #[error("unsupported filter {0}")]
    UnsupportedFilter(String),
    #[error("filter {0} has no configuration")]
    EmptyFilter(String),
    #[error("only header filters are supported on a backendRef")]
    BackendFilter,
    #[error("unsupported or incomplete path modifier {0:?}")]
    PathModifier(String),
    #[error(transparent)]
    RedirectStatus(#[from] InvalidStatusCode),
}
