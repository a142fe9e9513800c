//! Ingress paths as the Kubernetes API and as ingress-nginx read them, and `rewrite-target`.

use crate::plan::ingress::options::Options;
use crate::plan::ingress::reader::{Url, is_host_name, url_text};
use crate::plan::paths::PathMatch;
use crate::plan::route::{PathChange, Redirect, RegexRewrite, Route};
use crate::serve::policy::Template;
use http::StatusCode;
use k8s_openapi::api::networking::v1::HTTPIngressPath;
use regex::Regex;

/// A CA fetches these paths over plain HTTP and without a client certificate.
const ACME_PREFIX: &str = "/.well-known/acme-challenge/";

pub fn path_match(path: &HTTPIngressPath) -> PathMatch {
    let text = path.path.clone().unwrap_or_default();
    match path.path_type.as_str() {
        "Exact" => PathMatch::Exact(text),
        // `ImplementationSpecific` is treated as `Prefix`.
        _ => PathMatch::Prefix(text),
    }
}

/// The regular expression that a path stands for in addition to [`path_match`], if any.
pub fn pattern(path: &HTTPIngressPath, options: &Options, nginx_defaults: bool) -> Option<String> {
    let text = path.path.as_deref().filter(|text| !text.is_empty()).unwrap_or("/");
    // As a prefix, an expression matches nothing, and the requests that it should protect would go to another Ingress.
    let protects = options.restricts_access() && is_expression(text);
    if protects || rewrite_target(path, options).is_some() || (options.use_regex && text != "/") {
        return Some(format!("(?i:{text}).*"));
    }
    // nginx compares prefixes by character, not by segment.
    let is_text_prefix = nginx_defaults && path.path_type == "ImplementationSpecific" && !text.ends_with('/');
    is_text_prefix.then(|| format!("{}.*", regex::escape(text)))
}

/// Whether the path's backend gets only requests for ACME challenges, so that the host's restrictions need not apply.
pub fn is_acme_challenge(path: &HTTPIngressPath, options: &Options) -> bool {
    let text = path.path.as_deref().unwrap_or_default();
    let is_rewritten = rewrite_target(path, options).is_some_and(|target| target.redirect.is_none());

    text.starts_with(ACME_PREFIX) && !is_expression(text) && !is_rewritten
}

pub fn is_expression(text: &str) -> bool {
    text.contains(['(', '[', '*', '+', '?', '$', '|'])
}

/// Whether the path has no special character, except for dots, which its author means literally.
pub fn is_plain(text: &str) -> bool {
    text.chars().all(|next| next.is_ascii_alphanumeric() || "/-_~.".contains(next))
}

/// The length above which a prefix takes precedence over the path's pattern. A literal path also yields to the same
/// prefix, so that the oldest Ingress with that path wins.
pub fn yields_above(text: &str) -> usize {
    if is_expression(text) { text.len() } else { text.trim_end_matches('/').len().saturating_sub(1) }
}

/// The text before the first character with a special meaning.
pub fn leading_literal(expression: &str) -> &str {
    let is_special = |next: char| r"()[]{}*+?$|.^\".contains(next);
    expression.split(is_special).next().unwrap_or_default()
}

/// As in ingress-nginx, a target that equals the path rewrites nothing.
pub fn rewrite_target<'a>(path: &HTTPIngressPath, options: &'a Options) -> Option<&'a RewriteTarget> {
    let text = path.path.as_deref().filter(|text| !text.is_empty()).unwrap_or("/");
    options.rewrite_target.as_ref().filter(|target| target.redirect.is_some() || target.path != text)
}

pub struct RewriteTarget {
    /// May refer to the groups of the matched expression.
    path: String,
    /// Set if the target is a URL, to which nginx redirects.
    redirect: Option<Redirect>,
}

impl RewriteTarget {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut target = Self { path: url_text(text)?.to_owned(), redirect: None };
        if text.starts_with("http://") || text.starts_with("https://") {
            let url = Url::parse(text)?;
            if !is_host_name(url.host) {
                return Err("the URL's host must be a DNS name".to_owned());
            }

            target.redirect = Some(Redirect {
                scheme: Some(if url.tls { "https" } else { "http" }.to_owned()),
                host: Some(url.host.to_owned()),
                port: url.port,
                path: None,
                status: StatusCode::FOUND,
            });
            target.path = url.path;
        }

        if !target.path.split('$').skip(1).all(|rest| rest.starts_with(|next: char| next.is_ascii_digit())) {
            return Err("only the variables $1 to $9 are supported".to_owned());
        }
        if target.path.matches('$').count() > Template::MAX_VARIABLES {
            return Err(format!("has more than {} variables", Template::MAX_VARIABLES));
        }

        Ok(target)
    }

    pub fn apply(&self, pattern: Regex, route: &mut Route) {
        let path = Some(PathChange::Regex(RegexRewrite { pattern, replacement: self.path.clone() }));
        match &self.redirect {
            Some(redirect) => route.redirect = Some(Redirect { path, ..redirect.clone() }),
            None => route.rewrite.path = path,
        }
    }
}
