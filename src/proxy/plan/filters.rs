//! What an HTTPRoute's rule says, in the table's terms. What is not understood is an error, and never left out.

use crate::plan::gateway_api::{Filter, HeaderModifier, HttpRouteMatch, PathModifier, ValueMatch};
use crate::plan::matching::{Conditions, TextMatch};
use crate::plan::paths::PathMatch;
use crate::plan::regex_budget::RegexBudget;
use crate::plan::route::{HeaderChange, PathChange, Redirect, Rewrite};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use regex::{Regex, RegexBuilder};

/// Compiled patterns may take so much memory each.
pub const MOST_PATTERN: usize = 1 << 20;

/// A pattern for a whole text.
pub fn pattern(text: &str) -> Result<Regex, String> {
    compile(text, MOST_PATTERN).map_err(|error| format!("the regular expression {text:?} cannot be used: {error}"))
}

/// A pattern for a whole text, of at most `size_limit` bytes.
pub fn compile(text: &str, size_limit: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&format!("^(?:{text})$")).size_limit(size_limit).build()
}

/// The path of a match; without one, all. A pattern is compiled again for each of the route's `places`.
pub fn path(wanted: &HttpRouteMatch, places: usize, budget: &mut RegexBudget) -> Result<PathMatch, String> {
    let path = wanted.path.clone().unwrap_or_default();
    let value = path.value.unwrap_or_else(|| "/".to_owned());
    match path.how.as_deref() {
        None | Some("PathPrefix") => Ok(PathMatch::Prefix(value)),
        Some("Exact") => Ok(PathMatch::Exact(value)),
        Some("RegularExpression") => budget.compile(&value, places).map(|_| PathMatch::Pattern(value)),
        Some(other) => Err(format!("paths are not compared by {other:?} here")),
    }
}

fn text(wanted: &ValueMatch, budget: &mut RegexBudget) -> Result<TextMatch, String> {
    let value = wanted.value.clone().unwrap_or_default();
    match wanted.how.as_deref() {
        None | Some("Exact") => Ok(TextMatch::Exact(value)),
        Some("RegularExpression") => budget.compile(&value, 1).map(TextMatch::Pattern),
        Some(other) => Err(format!("{:?} is not compared by {other:?} here", wanted.name)),
    }
}

/// All else of a match.
pub fn conditions(wanted: &HttpRouteMatch, budget: &mut RegexBudget) -> Result<Conditions, String> {
    let method = wanted.method.as_ref().map(|method| method.parse::<Method>());
    let mut found = Conditions { method: method.transpose().map_err(|error| error.to_string())?, ..Default::default() };
    for header in &wanted.headers {
        let name = name(&header.name)?;
        // Of several for one header the first counts.
        if found.headers.iter().all(|(other, _)| *other != name) {
            found.headers.push((name, text(header, budget)?));
        }
    }
    for query in &wanted.query_params {
        if found.queries.iter().all(|(other, _)| *other != query.name) {
            found.queries.push((query.name.clone(), text(query, budget)?));
        }
    }
    Ok(found)
}

fn name(text: &str) -> Result<HeaderName, String> {
    text.parse().map_err(|_| format!("{text:?} is no name of a header"))
}

fn value(text: &str) -> Result<HeaderValue, String> {
    text.parse().map_err(|_| format!("{text:?} is no value of a header"))
}

fn changes(modifier: &HeaderModifier) -> Result<Vec<HeaderChange>, String> {
    let mut changes = Vec::new();
    for header in &modifier.set {
        changes.push(HeaderChange::Set(name(&header.name)?, value(header.value.as_deref().unwrap_or_default())?));
    }
    for header in &modifier.add {
        changes.push(HeaderChange::Add(name(&header.name)?, value(header.value.as_deref().unwrap_or_default())?));
    }
    for header in &modifier.remove {
        changes.push(HeaderChange::Remove(name(header)?));
    }
    Ok(changes)
}

fn new_path(modifier: &PathModifier) -> Result<PathChange, String> {
    match (modifier.kind.as_str(), &modifier.replace_full_path, &modifier.replace_prefix_match) {
        ("ReplaceFullPath", Some(path), _) => Ok(PathChange::Full(path.clone())),
        ("ReplacePrefixMatch", _, Some(prefix)) => Ok(PathChange::Prefix(prefix.clone())),
        (other, ..) => Err(format!("a path is not changed by {other:?} here")),
    }
}

/// Filters in the table's terms.
#[derive(Debug, Clone, Default)]
pub struct Filters {
    /// On the way to backends.
    pub request_headers: Vec<HeaderChange>,
    /// On the way back.
    pub response_headers: Vec<HeaderChange>,
    /// The client asks elsewhere.
    pub redirect: Option<Redirect>,
    /// The backend sees another URL.
    pub rewrite: Rewrite,
    /// Backends that get a copy.
    pub mirrors: Vec<crate::plan::gateway_api::ObjectReference>,
}

impl Filters {
    /// Reads them.
    pub fn read(filters: &[Filter]) -> Result<Self, String> {
        let mut found = Self::default();
        for filter in filters {
            let empty = || format!("the filter {} says nothing", filter.kind);
            match filter.kind.as_str() {
                "RequestHeaderModifier" => {
                    let modifier = filter.request_header_modifier.as_ref().ok_or_else(empty)?;
                    found.request_headers.extend(changes(modifier)?);
                }
                "ResponseHeaderModifier" => {
                    let modifier = filter.response_header_modifier.as_ref().ok_or_else(empty)?;
                    found.response_headers.extend(changes(modifier)?);
                }
                "RequestRedirect" => {
                    let redirect = filter.request_redirect.as_ref().ok_or_else(empty)?;
                    let status = redirect.status_code.unwrap_or(302);
                    found.redirect = Some(Redirect {
                        scheme: redirect.scheme.clone(),
                        host: redirect.hostname.clone(),
                        port: redirect.port,
                        path: redirect.path.as_ref().map(new_path).transpose()?,
                        status: StatusCode::from_u16(status).map_err(|error| error.to_string())?,
                    });
                }
                "URLRewrite" => {
                    let rewrite = filter.url_rewrite.as_ref().ok_or_else(empty)?;
                    found.rewrite = Rewrite {
                        host: rewrite.hostname.as_deref().map(value).transpose()?,
                        path: rewrite.path.as_ref().map(new_path).transpose()?,
                    };
                }
                "RequestMirror" => {
                    let mirror = filter.request_mirror.as_ref().ok_or_else(empty)?;
                    if mirror.percent.is_some_and(|percent| percent != 100) || mirror.fraction.is_some() {
                        return Err(
                            "RequestMirror: a part of the requests cannot be mirrored here, only all".to_owned()
                        );
                    }
                    found.mirrors.push(mirror.backend_ref.clone());
                }
                other => return Err(format!("there is no filter {other} here")),
            }
        }
        Ok(found)
    }
}
