//! The rules of one host by path: found by as many looks as the path has segments, however many rules there are.

use crate::plan::filters::MOST_PATTERN;
use crate::plan::matching::{Asked, Conditions};
use crate::plan::normalize::canonical;
use regex::{RegexSet, RegexSetBuilder};
use std::collections::HashMap;

/// What a path must be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathMatch {
    /// Exactly this.
    Exact(String),
    /// This, or something below it, segment by segment.
    Prefix(String),
    /// A regular expression, which matches the whole path.
    Pattern(String),
}

/// Where requests go, and which.
#[derive(Debug, Clone)]
pub struct Rule {
    /// What else must hold.
    pub when: Conditions,
    /// Number of the route in the table.
    pub route: usize,
    /// Length of the prefix that matched, for routes that replace it.
    pub matched: usize,
    /// For a pattern: prefixes longer than this go before it. `None`: no prefix does.
    pub yields_above: Option<usize>,
    /// Number of the Gateway that it belongs to; Ingresses have none.
    pub gateway: Option<usize>,
}

/// The rules of one host.
#[derive(Debug, Default)]
pub struct Paths {
    exact: HashMap<String, Vec<Rule>>,
    /// Without the slash at the end: all paths have the one of "".
    prefixes: HashMap<String, Vec<Rule>>,
    /// Segments of the longest prefix.
    deepest: usize,
    patterns: Vec<(String, Rule)>,
    compiled: Option<RegexSet>,
    /// Gateways that have a listener for exactly these hosts: rules of their others do not apply to them.
    pub closes: Vec<usize>,
}

impl Paths {
    /// Adds a rule behind those that are there.
    pub fn add(&mut self, path: &PathMatch, rule: Rule) {
        match path {
            PathMatch::Exact(path) => self.exact.entry(canonical(path).into_owned()).or_default().push(rule),
            PathMatch::Prefix(prefix) => {
                let prefix = canonical(prefix);
                let prefix = prefix.trim_end_matches('/');
                self.deepest = self.deepest.max(prefix.matches('/').count());
                let rule = Rule { matched: prefix.len(), ..rule };
                self.prefixes.entry(prefix.to_owned()).or_default().push(rule);
            }
            PathMatch::Pattern(pattern) => self.patterns.push((format!("^(?:{pattern})$"), rule)),
        }
    }

    /// To be called when all rules are there.
    pub fn finish(&mut self) {
        if !self.patterns.is_empty() {
            // Each was compiled before it came here, within its own bounds: together they may be as large as all of them.
            let all = MOST_PATTERN.saturating_mul(self.patterns.len().saturating_add(1));
            let patterns = self.patterns.iter().map(|(pattern, _)| pattern);
            self.compiled = RegexSetBuilder::new(patterns).size_limit(all).build().ok();
        }
    }

    /// The rule for a request: exact paths go before patterns, and these before the longest prefix.
    pub fn find(&self, asked: &Asked<'_>, closed: &[usize]) -> Option<&Rule> {
        let holds =
            |rule: &&Rule| rule.gateway.is_none_or(|gateway| !closed.contains(&gateway)) && rule.when.hold(asked);
        if let Some(rule) = self.exact.get(asked.path).into_iter().flatten().find(holds) {
            return Some(rule);
        }
        if let Some(patterns) = &self.compiled {
            let found = patterns.matches(asked.path);
            let mut rules = found.iter().filter_map(|index| self.patterns.get(index)).map(|(_, rule)| rule);
            if let Some(rule) = rules.find(holds) {
                let longer = |length| self.find_prefix(asked.path, holds).filter(|prefix| prefix.matched > length);
                return rule.yields_above.and_then(longer).or(Some(rule));
            }
        }
        self.find_prefix(asked.path, holds)
    }

    fn find_prefix(&self, path: &str, holds: impl Fn(&&Rule) -> bool) -> Option<&Rule> {
        let mut prefix = self.longest(path);
        loop {
            if let Some(rule) = self.prefixes.get(prefix).into_iter().flatten().find(&holds) {
                return Some(rule);
            }
            if prefix.is_empty() {
                return None;
            }
            prefix = prefix.rfind('/').and_then(|end| prefix.get(..end)).unwrap_or("");
        }
    }

    /// So much of a path as any prefix has.
    fn longest<'a>(&self, path: &'a str) -> &'a str {
        let end = path.match_indices('/').nth(self.deepest).map(|(end, _)| end);
        end.and_then(|end| path.get(..end)).unwrap_or(path)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use http::{HeaderMap, Method};

    fn rule(route: usize) -> Rule {
        Rule { when: Conditions::default(), route, matched: 0, yields_above: None, gateway: None }
    }

    fn find(paths: &Paths, path: &str) -> Option<usize> {
        let asked = Asked { host: "", path, query: None, method: &Method::GET, headers: &HeaderMap::new() };
        paths.find(&asked, &[]).map(|rule| rule.route)
    }

    /// The table of the Ingress documentation.
    #[test]
    fn prefixes_match_by_segment() {
        let table = [
            ("/", "/any/path", true),
            ("/foo", "/foo", true),
            ("/foo", "/foo/", true),
            ("/foo/", "/foo", true),
            ("/foo/", "/foo/", true),
            ("/aaa/bb", "/aaa/bbb", false),
            ("/aaa/bbb", "/aaa/bbb", true),
            ("/aaa/bbb/", "/aaa/bbb", true),
            ("/aaa/bbb", "/aaa/bbb/", true),
            ("/aaa/bbb", "/aaa/bbb/ccc", true),
            ("/aaa/bbb", "/aaa/bbbxyz", false),
            ("/aaa", "/ccc", false),
        ];
        for (prefix, path, matches) in table {
            let mut paths = Paths::default();
            paths.add(&PathMatch::Prefix(prefix.to_owned()), rule(1));
            assert_eq!(find(&paths, path).is_some(), matches, "{prefix} {path}");
        }
    }

    #[test]
    fn many_patterns_of_one_host_hold_together() {
        let mut paths = Paths::default();
        for number in 0..45 {
            paths.add(&PathMatch::Pattern(format!(r"/{number}/\w{{20}}")), rule(number));
        }
        paths.finish();
        assert_eq!(find(&paths, &format!("/44/{}", "a".repeat(20))), Some(44));
    }

    #[test]
    fn exact_goes_before_patterns_and_those_before_the_longest_prefix() {
        let mut paths = Paths::default();
        let all = [
            PathMatch::Prefix("/".to_owned()),
            PathMatch::Prefix("/a/b".to_owned()),
            PathMatch::Prefix("/a".to_owned()),
            PathMatch::Exact("/a/b".to_owned()),
            PathMatch::Pattern("/a/[0-9]+".to_owned()),
        ];
        for (route, path) in all.iter().enumerate() {
            paths.add(path, rule(route));
        }
        paths.finish();
        let found =
            ["/a/b", "/a/b/", "/a/b/c/d/e", "/a/12", "/a/12x", "/x", "*"].map(|path| find(&paths, path).unwrap());
        assert_eq!(found, [3, 1, 1, 4, 2, 0, 0]);
        assert_eq!(find(&paths, &"/a".repeat(100_000)), Some(2), "long paths cost no more than short ones");
    }
}
