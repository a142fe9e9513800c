//! Host name patterns, and a map indexed by them.

use std::collections::HashMap;
use std::fmt;

/// Maximum length of a valid host name (RFC 1035). Longer names match only [`HostPattern::Any`].
const MAX_HOST_LEN: usize = 253;

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum HostPattern {
    Any,
    /// `*.DOMAIN`: any subdomain, at any depth.
    Wildcard(String),
    Exact(String),
}

impl HostPattern {
    /// Parses the host of an Ingress, Gateway or route. An empty string matches every host.
    pub fn parse(text: &str) -> Self {
        let text = text.trim_end_matches('.').to_ascii_lowercase();
        match text.strip_prefix("*.") {
            _ if text.is_empty() || text == "*" => Self::Any,
            Some(domain) => Self::Wildcard(domain.to_owned()),
            None => Self::Exact(text),
        }
    }

    /// Whether this pattern matches every host that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Any, _) => true,
            (Self::Wildcard(domain), Self::Exact(inner)) => is_subdomain(inner, domain),
            (Self::Wildcard(domain), Self::Wildcard(inner)) => inner == domain || is_subdomain(inner, domain),
            (Self::Exact(left), Self::Exact(other)) => left == other,
            _ => false,
        }
    }

    /// Returns the pattern for the hosts that both match.
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        if self.covers(other) { Some(other.clone()) } else { other.covers(self).then(|| self.clone()) }
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => formatter.write_str("*"),
            Self::Wildcard(domain) => write!(formatter, "*.{domain}"),
            Self::Exact(host) => formatter.write_str(host),
        }
    }
}

fn is_subdomain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.len() > 1 && rest.ends_with('.'))
}

/// A map keyed by [`HostPattern`].
#[derive(Debug, Clone)]
pub struct HostMap<T> {
    exact: HashMap<String, T>,
    wildcard: HashMap<String, T>,
    any: Option<T>,
}

impl<T> Default for HostMap<T> {
    fn default() -> Self {
        Self { exact: HashMap::new(), wildcard: HashMap::new(), any: None }
    }
}

impl<T> HostMap<T> {
    /// Returns the pattern's value, inserting the default if absent.
    pub fn entry(&mut self, pattern: &HostPattern) -> &mut T
    where
        T: Default,
    {
        match pattern {
            HostPattern::Any => self.any.get_or_insert_default(),
            HostPattern::Wildcard(domain) => self.wildcard.entry(domain.clone()).or_default(),
            HostPattern::Exact(host) => self.exact.entry(host.clone()).or_default(),
        }
    }

    /// Inserts the value unless the pattern already has one.
    pub fn add(&mut self, pattern: &HostPattern, value: T) {
        match pattern {
            HostPattern::Any => {
                self.any.get_or_insert(value);
            }
            HostPattern::Wildcard(domain) => {
                self.wildcard.entry(domain.clone()).or_insert(value);
            }
            HostPattern::Exact(host) => {
                self.exact.entry(host.clone()).or_insert(value);
            }
        }
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.exact.values_mut().chain(self.wildcard.values_mut()).chain(&mut self.any)
    }

    /// Changes the values of all patterns that cover `pattern`.
    pub fn update_covering(&mut self, pattern: &HostPattern, mut update: impl FnMut(&mut T)) {
        let host = pattern.to_string();

        self.exact.get_mut(&host).into_iter().for_each(&mut update);
        for domain in parent_domains(&host) {
            self.wildcard.get_mut(domain).into_iter().for_each(&mut update);
        }
        self.any.iter_mut().for_each(update);
    }

    /// Returns the values that match a lowercase host, most specific first.
    pub fn find<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a T> {
        let host = if host.len() > MAX_HOST_LEN { "" } else { host };
        let domains = parent_domains(host).take_while(move |_| !self.wildcard.is_empty());
        self.exact
            .get(host)
            .into_iter()
            .chain(domains.filter_map(move |domain| self.wildcard.get(domain)))
            .chain(&self.any)
    }
}

/// The longest comes first.
pub fn parent_domains(host: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(parent_domain(host), |domain| parent_domain(domain))
}

fn parent_domain(host: &str) -> Option<&str> {
    host.split_once('.').map(|(_, domain)| domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_comes_first() {
        let mut hosts: HostMap<&str> = HostMap::default();
        for pattern in ["", "*.example.com", "*.shop.example.com", "a.example.com", "a.example.com."] {
            hosts.add(&HostPattern::parse(pattern), pattern);
        }
        let find = |host: &str| hosts.find(host).copied().collect::<Vec<_>>();
        assert_eq!(find("a.example.com"), ["a.example.com", "*.example.com", ""]);
        assert_eq!(find("x.shop.example.com"), ["*.shop.example.com", "*.example.com", ""]);
        assert_eq!(find("example.com"), [""]);
        assert_eq!(find(&format!("{}.example.com", "a.".repeat(500))), [""]);
    }

    #[test]
    fn patterns_intersect_if_one_covers_the_other() {
        let common = |left: &str, other: &str| HostPattern::parse(left).intersect(&HostPattern::parse(other));
        assert_eq!(common("", "A.com"), Some(HostPattern::Exact("a.com".to_owned())));
        assert_eq!(common("*.com", "*.a.com"), Some(HostPattern::Wildcard("a.com".to_owned())));
        assert_eq!(common("x.a.com", "*.com"), Some(HostPattern::Exact("x.a.com".to_owned())));
        assert_eq!(common("*.a.com", "a.com"), None);
        assert_eq!(common("*.a.com", "xa.com"), None);
    }
}
