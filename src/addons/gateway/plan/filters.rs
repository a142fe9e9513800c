//! Translates route matches and filters for the routing table. Anything unsupported is an error, never skipped.

use crate::plan::gateway_api::{
    CorsFilter, Filter, GrpcMethod, HeaderModifier, MethodMatch, PathModifier, RequestMirror, RouteMatch, ValueMatch,
};
use crate::plan::matching::{Conditions, TextMatch};
use crate::plan::paths::PathMatch;
use crate::plan::regex_budget::RegexBudget;
use crate::plan::route::{HeaderChange, PathChange, Redirect, Rewrite};
use crate::plan::rule_error::RuleError;
use crate::serve::policy::Cors;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use regex::{Regex, RegexBuilder};

/// Memory limit for one compiled regular expression, in bytes.
pub const MAX_REGEX_BYTES: usize = 1 << 20;

/// Compiles a regular expression anchored at both ends, with a memory limit of `size_limit` bytes.
pub fn compile(text: &str, size_limit: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&format!("^(?:{text})$")).size_limit(size_limit).dfa_size_limit(size_limit).build()
}

/// Translates the path of a match; the default matches every path. A regular expression is compiled `copies` times,
/// once for each table entry of the route.
pub fn path(spec: &RouteMatch, copies: usize, budget: &mut RegexBudget<'_>) -> Result<PathMatch, RuleError> {
    if let Some(MethodMatch::Grpc(method)) = &spec.method {
        return grpc_path(method, copies, budget);
    }

    let path = spec.path.clone().unwrap_or_default();
    let value = path.value.unwrap_or_else(|| "/".to_owned());
    match path.how.as_deref() {
        None | Some("PathPrefix") => Ok(PathMatch::Prefix(value)),
        Some("Exact") => Ok(PathMatch::Exact(value)),
        Some("RegularExpression") => {
            budget.compile(&value, copies)?;
            Ok(PathMatch::Pattern(value))
        }
        Some(other) => Err(RuleError::PathType(other.to_owned())),
    }
}

/// A gRPC request's path is `/SERVICE/METHOD`.
fn grpc_path(spec: &GrpcMethod, copies: usize, budget: &mut RegexBudget<'_>) -> Result<PathMatch, RuleError> {
    let [service, method] = [&spec.service, &spec.method].map(|name| name.as_deref().filter(|name| !name.is_empty()));
    let pattern = match spec.how.as_deref() {
        None | Some("Exact") => match (service.map(|service| service.trim_start_matches('.')), method) {
            (Some(service), Some(method)) => return Ok(PathMatch::Exact(format!("/{service}/{method}"))),
            (service, None) => return Ok(PathMatch::Prefix(format!("/{}", service.unwrap_or_default()))),
            (None, Some(method)) => format!("/[^/]+/{}", regex::escape(method)),
        },
        Some("RegularExpression") => {
            // An anchor could not match in the middle of the path.
            let [service, method] = [service, method]
                .map(|part| part.map_or("[^/]+", |part| part.trim_start_matches('^').trim_end_matches('$')));
            format!("/(?:{service})/(?:{method})")
        }
        Some(other) => return Err(RuleError::MethodMatchType(other.to_owned())),
    };

    budget.compile(&pattern, copies)?;
    Ok(PathMatch::Pattern(pattern))
}

fn text_match(spec: &ValueMatch, budget: &mut RegexBudget<'_>) -> Result<TextMatch, RuleError> {
    let value = spec.value.clone().unwrap_or_default();
    match spec.how.as_deref() {
        None | Some("Exact") => Ok(TextMatch::Exact(value)),
        Some("RegularExpression") => Ok(TextMatch::Pattern(budget.compile(&value, 1)?)),
        Some(other) => Err(RuleError::MatchType { kind: other.to_owned(), name: spec.name.clone() }),
    }
}

/// Translates the method, header and query conditions of a match.
pub fn conditions(spec: &RouteMatch, budget: &mut RegexBudget<'_>) -> Result<Conditions, RuleError> {
    let method = match &spec.method {
        Some(MethodMatch::Http(method)) => Some(method.parse::<Method>()),
        _ => None,
    };
    let mut parsed = Conditions { method: method.transpose()?, ..Default::default() };

    for header in &spec.headers {
        let name = header_name(&header.name)?;
        // Only the first match for a header name applies.
        if parsed.headers.iter().all(|(other, _)| *other != name) {
            parsed.headers.push((name, text_match(header, budget)?));
        }
    }

    for query in &spec.query_params {
        if parsed.queries.iter().all(|(other, _)| *other != query.name) {
            parsed.queries.push((query.name.clone(), text_match(query, budget)?));
        }
    }

    Ok(parsed)
}

fn header_name(text: &str) -> Result<HeaderName, RuleError> {
    text.parse().map_err(|_| RuleError::HeaderName(text.to_owned()))
}

fn header_value(text: &str) -> Result<HeaderValue, RuleError> {
    text.parse().map_err(|_| RuleError::HeaderValue(text.to_owned()))
}

fn header_changes(modifier: &HeaderModifier) -> Result<Vec<HeaderChange>, RuleError> {
    let mut changes = Vec::new();
    for header in &modifier.set {
        changes.push(HeaderChange::Set(
            header_name(&header.name)?,
            header_value(header.value.as_deref().unwrap_or_default())?,
        ));
    }
    for header in &modifier.add {
        changes.push(HeaderChange::Add(
            header_name(&header.name)?,
            header_value(header.value.as_deref().unwrap_or_default())?,
        ));
    }
    for header in &modifier.remove {
        changes.push(HeaderChange::Remove(header_name(header)?));
    }

    Ok(changes)
}

fn path_change(modifier: &PathModifier) -> Result<PathChange, RuleError> {
    match (modifier.kind.as_str(), &modifier.replace_full_path, &modifier.replace_prefix_match) {
        ("ReplaceFullPath", Some(path), _) => Ok(PathChange::Full(path.clone())),
        ("ReplacePrefixMatch", _, Some(prefix)) => Ok(PathChange::Prefix(prefix.clone())),
        (other, ..) => Err(RuleError::PathModifier(other.to_owned())),
    }
}

fn cors(filter: &CorsFilter) -> Cors {
    Cors {
        origins: filter.allow_origins.clone(),
        methods: filter.allow_methods.clone(),
        headers: filter.allow_headers.clone(),
        expose_headers: filter.expose_headers.clone(),
        credentials: filter.allow_credentials,
        max_age: filter.max_age.unwrap_or(5),
        nginx: false,
    }
}

/// The parsed filters of a rule or backend.
#[derive(Debug, Clone, Default)]
pub struct Filters {
    pub request_headers: Vec<HeaderChange>,
    pub response_headers: Vec<HeaderChange>,
    pub redirect: Option<Redirect>,
    pub rewrite: Rewrite,
    pub mirrors: Vec<RequestMirror>,
    pub cors: Option<Cors>,
}

impl Filters {
    pub fn parse(filters: &[Filter]) -> Result<Self, RuleError> {
        let mut parsed = Self::default();
        for filter in filters {
            let empty = || RuleError::EmptyFilter(filter.kind.clone());
            match filter.kind.as_str() {
                "RequestHeaderModifier" => {
                    let modifier = filter.request_header_modifier.as_ref().ok_or_else(empty)?;
                    parsed.request_headers.extend(header_changes(modifier)?);
                }
                "ResponseHeaderModifier" => {
                    let modifier = filter.response_header_modifier.as_ref().ok_or_else(empty)?;
                    parsed.response_headers.extend(header_changes(modifier)?);
                }
                "RequestRedirect" => {
                    let redirect = filter.request_redirect.as_ref().ok_or_else(empty)?;
                    let status = redirect.status_code.unwrap_or(302);
                    parsed.redirect = Some(Redirect {
                        scheme: redirect.scheme.clone(),
                        host: redirect.hostname.clone(),
                        port: redirect.port,
                        path: redirect.path.as_ref().map(path_change).transpose()?,
                        status: StatusCode::from_u16(status)?,
                    });
                }
                "URLRewrite" => {
                    let rewrite = filter.url_rewrite.as_ref().ok_or_else(empty)?;
                    parsed.rewrite = Rewrite {
                        host: rewrite.hostname.as_deref().map(header_value).transpose()?,
                        path: rewrite.path.as_ref().map(path_change).transpose()?,
                    };
                }
                "RequestMirror" => parsed.mirrors.push(filter.request_mirror.clone().ok_or_else(empty)?),
                "CORS" => parsed.cors = Some(cors(filter.cors.as_ref().ok_or_else(empty)?)),
                other => return Err(RuleError::UnsupportedFilter(other.to_owned())),
            }
        }

        Ok(parsed)
    }
}
