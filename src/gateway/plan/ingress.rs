//! Selects the Ingresses that this proxy serves, and adds their rules and certificates to the table.

use crate::plan::Warning;
use crate::plan::annotations::Unsupported;
use crate::plan::backends::{PortRef, backend, is_external_name};
use crate::plan::cache::{NamespacedName, ObjectCache, Settings, created};
use crate::plan::hosts::HostPattern;
use crate::plan::matching::Conditions;
use crate::plan::paths::{PathMatch, Rule};
use crate::plan::regex_budget::RegexBudget;
use crate::plan::route::{Route, WeightedBackend};
use crate::plan::table::{Backend, Entry, Rank, TableBuilder};
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressTLS};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The legacy annotation that preceded `spec.ingressClassName`.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Marks the IngressClass for Ingresses that specify none.
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";

/// Returns the Ingresses that this proxy serves, oldest first.
pub fn served<'a>(cache: &'a ObjectCache, settings: &Settings) -> Vec<(&'a NamespacedName, &'a Arc<Ingress>)> {
    let mut served: Vec<_> = cache
        .ingresses
        .iter()
        .filter(|(name, ingress)| is_served(cache, settings, ingress) && !cache.is_template(name))
        .collect();
    served.sort_by_key(|(name, ingress)| (created(&ingress.metadata), *name));
    served
}

fn is_served(cache: &ObjectCache, settings: &Settings, ingress: &Ingress) -> bool {
    let annotation = ingress.metadata.annotations.as_ref().and_then(|annotations| annotations.get(CLASS_ANNOTATION));
    let class = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref()).or(annotation);
    let mut ours = cache.ingress_classes.values().filter(|class| {
        let controller = class.spec.as_ref().and_then(|spec| spec.controller.as_ref());
        controller == Some(&settings.ingress_controller)
    });
    ours.any(|ours| match class {
        Some(class) => ours.metadata.name.as_ref() == Some(class),
        None => {
            let annotations = ours.metadata.annotations.as_ref();
            annotations.and_then(|all| all.get(DEFAULT_CLASS_ANNOTATION)).is_some_and(|value| value == "true")
        }
    })
}

/// Adds the rules and certificates of all served Ingresses to the table, and returns warnings about them.
pub fn plan(cache: &ObjectCache, settings: &Settings, draft: &mut TableBuilder) -> Vec<Warning> {
    let mut warnings = Vec::new();
    let mut budgets: BTreeMap<String, RegexBudget> = BTreeMap::new();
    for (name, ingress) in served(cache, settings) {
        let budget = budgets.entry(name.namespace.clone()).or_default();
        let mut planner =
            Planner { cache, settings, draft: &mut *draft, name, ingress, denied: false, warnings: Vec::new() };
        planner.check_annotations();
        planner.add_rules(budget);
        planner.add_certificates();
        warnings.append(&mut planner.warnings);
    }
    warnings
}

struct Planner<'a> {
    cache: &'a ObjectCache,
    settings: &'a Settings,
    draft: &'a mut TableBuilder,
    name: &'a NamespacedName,
    ingress: &'a Ingress,
    /// The Ingress's routes reject every request. They stay in the table, or a catch-all rule would get their requests.
    denied: bool,
    warnings: Vec<Warning>,
}

impl Planner<'_> {
    fn warn(&mut self, reason: &'static str, message: String) {
        let warning = Warning { ingress: self.name.clone(), uid: self.ingress.metadata.uid.clone(), reason, message };
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn check_annotations(&mut self) {
        let Unsupported { restricting, ignored } = Unsupported::find(self.ingress.metadata.annotations.as_ref());
        self.denied = !restricting.is_empty();
        if self.denied {
            let message = format!(
                "All requests get 403, because these annotations restrict access and are not supported: {}. Use an ingress class \
                 that supports them, or remove them to serve everybody",
                restricting.join(", ")
            );
            self.warn("AccessControlUnsupported", message);
        }
        if !ignored.is_empty() {
            let message = format!("These annotations are not supported and have no effect: {}", ignored.join(", "));
            self.warn("AnnotationIgnored", message);
        }
    }

    fn add_rules(&mut self, budget: &mut RegexBudget) {
        let ingress = self.ingress;
        let Some(spec) = &ingress.spec else { return };
        let rules = spec.rules.as_deref().unwrap_or_default();
        let hosts: Vec<HostPattern> =
            rules.iter().map(|rule| HostPattern::parse(rule.host.as_deref().unwrap_or_default())).collect();
        let copies = self.settings.http_ports.len() + self.settings.https_ports.len();
        let mut first_error = None;
        for (index, (rule, host)) in rules.iter().zip(&hosts).enumerate() {
            let paths = rule.http.iter().flat_map(|http| &http.paths).enumerate();
            for (number, path) in paths {
                let route = self.route(&path.backend);
                self.add(host, &path_match(path), route, (index, number), false, None);
                let Some(pattern) = as_nginx_regex(path).filter(|_| self.denied) else { continue };
                let text = path.path.as_deref().unwrap_or_default();
                let denied_paths = match budget.compile(&pattern, copies) {
                    Ok(_) => PathMatch::Pattern(pattern),
                    // Fails closed: the replacement matches all that the expression would, at the same precedence.
                    Err(error) => {
                        first_error = first_error.or(Some(error));
                        PathMatch::StartsWith(literal_prefix(text).to_owned())
                    }
                };
                // ingress-nginx tries the longest path first, so `/(.*)` does not cover another Ingress's `/public`.
                self.add(host, &denied_paths, route, (index, number), false, Some(text.len()));
            }
        }
        if let Some(error) = first_error {
            let message = format!(
                "Some paths cannot be used as regular expressions, so all requests that start with their literal prefix get \
                 403, which may be the whole host. Replace them with Prefix paths. First error: {error}"
            );
            self.warn("PathRegexRejected", message);
        }
        if let Some(default) = &spec.default_backend {
            let route = self.route(default);
            let catch_all = PathMatch::Prefix("/".to_owned());
            // The default backend serves unmatched paths of these hosts, and all unknown hosts.
            for host in hosts.iter().chain([&HostPattern::Any]) {
                self.add(host, &catch_all, route, (rules.len(), 0), true, None);
            }
        }
    }

    fn resolve(&self, target: &IngressBackend) -> Result<Backend, String> {
        let reference = target.service.as_ref().ok_or("Resource backends are not supported")?;
        let service = NamespacedName::new(&self.name.namespace, &reference.name);
        if is_external_name(self.cache, &service) {
            return Err(format!("Service {service} is of type ExternalName, which is not supported"));
        }
        if !self.cache.services.contains_key(&service) {
            return Err(format!("Service {service} does not exist"));
        }
        let port = reference.port.clone().unwrap_or_default();
        let number = port.number.unwrap_or(0);
        let found =
            backend(self.cache, service.clone(), port.name.as_deref().map_or(PortRef::Number(number), PortRef::Name));
        found
            .ok_or_else(|| format!("Service {service} has no port {}", port.name.unwrap_or_else(|| number.to_string())))
    }

    fn route(&mut self, target: &IngressBackend) -> usize {
        let found = self
            .resolve(target)
            .map_err(|error| self.warn("BackendNotFound", format!("{error}, so its requests get 503")));
        let backend = found.ok().map(|backend| self.draft.add_backend(backend));
        self.draft.add_route(Route {
            name: format!("Ingress {}", self.name),
            denied: self.denied,
            backends: vec![WeightedBackend { backend, weight: 1, ..WeightedBackend::default() }],
            ..Route::default()
        })
    }

    fn add(
        &mut self,
        host: &HostPattern,
        path: &PathMatch,
        route: usize,
        index: (usize, usize),
        default: bool,
        yields_above: Option<usize>,
    ) {
        let rank = Rank {
            default,
            pattern: Reverse(yields_above.unwrap_or(0)),
            method: Reverse(false),
            headers: Reverse(0),
            queries: Reverse(0),
            created: created(&self.ingress.metadata),
            name: self.name.clone(),
            index,
        };
        let wildcard_domain = match host {
            HostPattern::Wildcard(domain) => Some(domain.clone()),
            _ => None,
        };
        let conditions = Conditions { wildcard_domain, ..Conditions::default() };
        let rule = Rule { conditions, route, prefix_len: 0, yields_above, gateway: None };
        for port in self.settings.http_ports.iter().chain(&self.settings.https_ports) {
            let (host, path, rank, rule) = (host.clone(), path.clone(), rank.clone(), rule.clone());
            self.draft.add(Entry { port: *port, host, path, rank, rule });
        }
    }

    fn add_certificates(&mut self) {
        let spec = self.ingress.spec.clone().unwrap_or_default();
        for tls in spec.tls.iter().flatten() {
            let secret = NamespacedName::new(&self.name.namespace, tls.secret_name.as_deref().unwrap_or_default());
            let cache = self.cache;
            let key = match cache.certificates.get(&secret).map(Arc::as_ref) {
                Some(Ok(key)) => key,
                Some(Err(error)) => {
                    self.warn("InvalidCertificate", format!("Secret {secret} cannot be used: {error}"));
                    continue;
                }
                // An empty `secretName` selects the default certificate.
                None if secret.name.is_empty() => continue,
                None => {
                    let message = format!(
                        "Secret {secret} of type kubernetes.io/tls not found, so its hosts have no certificate"
                    );
                    self.warn("SecretNotFound", message);
                    continue;
                }
            };
            for host in tls_hosts(tls) {
                for port in &self.settings.https_ports {
                    self.draft.add_certificate(*port, &host, key);
                }
            }
        }
    }
}

/// An entry without hosts applies to every host that has no certificate of its own.
fn tls_hosts(tls: &IngressTLS) -> Vec<HostPattern> {
    let hosts: Vec<_> = tls.hosts.iter().flatten().map(|host| HostPattern::parse(host)).collect();
    if hosts.is_empty() { vec![HostPattern::Any] } else { hosts }
}

fn path_match(path: &HTTPIngressPath) -> PathMatch {
    let text = path.path.clone().unwrap_or_default();
    match path.path_type.as_str() {
        "Exact" => PathMatch::Exact(text),
        // `ImplementationSpecific` is treated as `Prefix`.
        _ => PathMatch::Prefix(text),
    }
}

/// Interprets a path that looks like a regular expression as ingress-nginx does. As a prefix it would match nothing,
/// and the requests that it should protect would go to another Ingress of the host.
fn as_nginx_regex(path: &HTTPIngressPath) -> Option<String> {
    let text = path.path.as_deref().filter(|text| text.contains(['(', '[', '*', '+', '?', '$', '|']))?;
    Some(format!("(?i:{text}).*"))
}

/// Returns text that every match of the expression starts with. The expression may be invalid, so it is not parsed, and
/// the result may be shorter than necessary.
fn literal_prefix(expression: &str) -> &str {
    const QUANTIFIERS: [char; 4] = ['?', '*', '+', '{'];
    // An alternative may start differently. A quantified `)` may close the group that `as_nginx_regex` adds.
    if expression.contains('|') || expression.split(')').skip(1).any(|rest| rest.starts_with(QUANTIFIERS)) {
        return "";
    }
    let rest = expression.trim_start_matches(|next: char| next.is_ascii_alphanumeric() || "/-_~".contains(next));
    // A quantifier may make the character before it optional.
    let end = (expression.len() - rest.len()).saturating_sub(usize::from(rest.starts_with(QUANTIFIERS)));
    expression.get(..end).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::literal_prefix;

    #[test]
    fn literal_prefix_starts_every_match() {
        for (expression, expected) in [
            ("/admin/([0-9]+)", "/admin/"),
            ("/v1.0/(", "/v1"),
            ("/users?", "/user"),
            ("/ab{0}$", "/a"),
            ("/a|/b", ""),
            ("/a)?(/b", ""),
            ("*", ""),
        ] {
            assert_eq!(literal_prefix(expression), expected, "{expression}");
        }
    }
}
