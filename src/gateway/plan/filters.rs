//! Translates HTTPRoute matches and filters for the routing table. Anything unsupported is an error, never skipped.

use crate::plan::gateway_api::{Filter, HeaderModifier, HttpRouteMatch, PathModifier, ValueMatch};
use crate::plan::matching::{Conditions, TextMatch};
use crate::plan::paths::PathMatch;
use crate::plan::regex_budget::RegexBudget;
use crate::plan::route::{HeaderChange, PathChange, Redirect, Rewrite};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use regex::{Regex, RegexBuilder};

/// Memory limit for one compiled regular expression, in bytes.
pub const MAX_REGEX_BYTES: usize = 1 << 20;

/// Compiles a regular expression anchored at both ends, with a memory limit of `size_limit` bytes.
pub fn compile(text: &str, size_limit: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&format!("^(?:{text})$")).size_limit(size_limit).build()
}

/// Translates the path of a match; the default matches every path. A regular expression is compiled `copies` times,
/// once for each table entry of the route.
pub fn path(spec: &HttpRouteMatch, copies: usize, budget: &mut RegexBudget) -> Result<PathMatch, String> {
    let path = spec.path.clone().unwrap_or_default();
    let value = path.value.unwrap_or_else(|| "/".to_owned());
    match path.how.as_deref() {
        None | Some("PathPrefix") => Ok(PathMatch::Prefix(value)),
        Some("Exact") => Ok(PathMatch::Exact(value)),
        Some("RegularExpression") => budget.compile(&value, copies).map(|_| PathMatch::Pattern(value)),
        Some(other) => Err(format!("unsupported path type {other:?}; use PathPrefix, Exact or RegularExpression")),
    }
}

fn text_match(spec: &ValueMatch, budget: &mut RegexBudget) -> Result<TextMatch, String> {
    let value = spec.value.clone().unwrap_or_default();
    match spec.how.as_deref() {
        None | Some("Exact") => Ok(TextMatch::Exact(value)),
        Some("RegularExpression") => budget.compile(&value, 1).map(TextMatch::Pattern),
        Some(other) => {
            Err(format!("unsupported match type {other:?} for {:?}; use Exact or RegularExpression", spec.name))
        }
    }
}

/// Translates the method, header and query conditions of a match.
pub fn conditions(spec: &HttpRouteMatch, budget: &mut RegexBudget) -> Result<Conditions, String> {
    let method = spec.method.as_ref().map(|method| method.parse::<Method>());
    let mut found = Conditions { method: method.transpose().map_err(|error| error.to_string())?, ..Default::default() };
    for header in &spec.headers {
        let name = header_name(&header.name)?;
        // Only the first match for a header name applies.
        if found.headers.iter().all(|(other, _)| *other != name) {
            found.headers.push((name, text_match(header, budget)?));
        }
    }
    for query in &spec.query_params {
        if found.queries.iter().all(|(other, _)| *other != query.name) {
            found.queries.push((query.name.clone(), text_match(query, budget)?));
        }
    }
    Ok(found)
}

fn header_name(text: &str) -> Result<HeaderName, String> {
    text.parse().map_err(|_| format!("invalid header name {text:?}"))
}

fn header_value(text: &str) -> Result<HeaderValue, String> {
    text.parse().map_err(|_| format!("invalid header value {text:?}"))
}

fn header_changes(modifier: &HeaderModifier) -> Result<Vec<HeaderChange>, String> {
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

fn path_change(modifier: &PathModifier) -> Result<PathChange, String> {
    match (modifier.kind.as_str(), &modifier.replace_full_path, &modifier.replace_prefix_match) {
        ("ReplaceFullPath", Some(path), _) => Ok(PathChange::Full(path.clone())),
        ("ReplacePrefixMatch", _, Some(prefix)) => Ok(PathChange::Prefix(prefix.clone())),
        (other, ..) => Err(format!("unsupported or incomplete path modifier {other:?}")),
    }
}

/// The parsed filters of a rule or backend.
#[derive(Debug, Clone, Default)]
pub struct Filters {
    pub request_headers: Vec<HeaderChange>,
    pub response_headers: Vec<HeaderChange>,
    pub redirect: Option<Redirect>,
    pub rewrite: Rewrite,
    /// Backends that receive a copy of each request.
    pub mirrors: Vec<crate::plan::gateway_api::ObjectReference>,
}

impl Filters {
    pub fn parse(filters: &[Filter]) -> Result<Self, String> {
        let mut found = Self::default();
        for filter in filters {
            let empty = || format!("filter {} has no configuration", filter.kind);
            match filter.kind.as_str() {
                "RequestHeaderModifier" => {
                    let modifier = filter.request_header_modifier.as_ref().ok_or_else(empty)?;
                    found.request_headers.extend(header_changes(modifier)?);
                }
                "ResponseHeaderModifier" => {
                    let modifier = filter.response_header_modifier.as_ref().ok_or_else(empty)?;
                    found.response_headers.extend(header_changes(modifier)?);
                }
                "RequestRedirect" => {
                    let redirect = filter.request_redirect.as_ref().ok_or_else(empty)?;
                    let status = redirect.status_code.unwrap_or(302);
                    found.redirect = Some(Redirect {
                        scheme: redirect.scheme.clone(),
                        host: redirect.hostname.clone(),
                        port: redirect.port,
                        path: redirect.path.as_ref().map(path_change).transpose()?,
                        status: StatusCode::from_u16(status).map_err(|error| error.to_string())?,
                    });
                }
                "URLRewrite" => {
                    let rewrite = filter.url_rewrite.as_ref().ok_or_else(empty)?;
                    found.rewrite = Rewrite {
                        host: rewrite.hostname.as_deref().map(header_value).transpose()?,
                        path: rewrite.path.as_ref().map(path_change).transpose()?,
                    };
                }
                "RequestMirror" => {
                    let mirror = filter.request_mirror.as_ref().ok_or_else(empty)?;
                    if mirror.percent.is_some_and(|percent| percent != 100) || mirror.fraction.is_some() {
                        return Err("RequestMirror: mirroring only a fraction of requests is not supported".to_owned());
                    }
                    found.mirrors.push(mirror.backend_ref.clone());
                }
                other => return Err(format!("unsupported filter {other}")),
            }
        }
        Ok(found)
    }
}
