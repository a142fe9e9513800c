//! Ingresses: which are served here, by which rules, and what their status says.

use crate::plan::annotations::Unsupported;
use crate::plan::backends::{PortName, backend, is_external_name};
use crate::plan::hosts::HostPattern;
use crate::plan::matching::Conditions;
use crate::plan::paths::{PathMatch, Rule};
use crate::plan::route::{Route, Weighted};
use crate::plan::table::{Backend, Draft, Entry, Rank};
use crate::plan::world::{Name, Settings, World, created};
use crate::plan::{Warning, filters};
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressTLS};
use std::cmp::Reverse;
use std::sync::Arc;

/// Names the class, as it was before there was a field for it.
const CLASS: &str = "kubernetes.io/ingress.class";
/// On the class of Ingresses that name none.
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

/// Ingresses that are served here, the oldest first.
pub fn served<'a>(world: &'a World, settings: &Settings) -> Vec<(&'a Name, &'a Arc<Ingress>)> {
    let mut served: Vec<_> =
        world.ingresses.iter().filter(|(_, ingress)| is_served(world, settings, ingress)).collect();
    served.sort_by_key(|(name, ingress)| (created(&ingress.metadata), *name));
    served
}

fn is_served(world: &World, settings: &Settings, ingress: &Ingress) -> bool {
    let annotation = ingress.metadata.annotations.as_ref().and_then(|annotations| annotations.get(CLASS));
    let class = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref()).or(annotation);
    let mut ours = world.ingress_classes.values().filter(|class| {
        let controller = class.spec.as_ref().and_then(|spec| spec.controller.as_ref());
        controller == Some(&settings.ingress_controller)
    });
    ours.any(|ours| match class {
        Some(class) => ours.metadata.name.as_ref() == Some(class),
        None => {
            let annotations = ours.metadata.annotations.as_ref();
            annotations.and_then(|all| all.get(IS_DEFAULT)).is_some_and(|value| value == "true")
        }
    })
}

/// Puts the rules and certificates of all into the table. Returns their problems.
pub fn plan(world: &World, settings: &Settings, draft: &mut Draft) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for (name, ingress) in served(world, settings) {
        let mut planner =
            Planner { world, settings, draft: &mut *draft, name, ingress, denied: false, warnings: Vec::new() };
        planner.annotations();
        planner.rules();
        planner.certificates();
        warnings.append(&mut planner.warnings);
    }
    warnings
}

struct Planner<'a> {
    world: &'a World,
    settings: &'a Settings,
    draft: &'a mut Draft,
    name: &'a Name,
    ingress: &'a Ingress,
    /// Its routes refuse every request. They stay in the table, or a catch-all rule would get their requests.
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

    fn annotations(&mut self) {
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

    fn rules(&mut self) {
        let ingress = self.ingress;
        let Some(spec) = &ingress.spec else { return };
        let rules = spec.rules.as_deref().unwrap_or_default();
        let hosts: Vec<HostPattern> =
            rules.iter().map(|rule| HostPattern::parse(rule.host.as_deref().unwrap_or_default())).collect();
        for (index, (rule, host)) in rules.iter().zip(&hosts).enumerate() {
            let paths = rule.http.iter().flat_map(|http| &http.paths).enumerate();
            for (number, path) in paths {
                let route = self.route(&path.backend);
                self.add(host, &path_match(path), route, (index, number), false, None);
                if let Some(pattern) = as_nginx_regex(path).filter(|_| self.denied) {
                    // ingress-nginx tries the longest path first, so `/(.*)` does not cover another Ingress's `/public`.
                    self.add(host, &pattern, route, (index, number), false, path.path.as_ref().map(String::len));
                }
            }
        }
        if let Some(default) = &spec.default_backend {
            let route = self.route(default);
            let end = PathMatch::Prefix("/".to_owned());
            // For what these hosts have no path for, and for hosts of nobody.
            for host in hosts.iter().chain([&HostPattern::Any]) {
                self.add(host, &end, route, (rules.len(), 0), true, None);
            }
        }
    }

    fn resolve(&self, to: &IngressBackend) -> Result<Backend, String> {
        let wanted = to.service.as_ref().ok_or("Resource backends are not supported")?;
        let service = Name::new(&self.name.namespace, &wanted.name);
        if is_external_name(self.world, &service) {
            return Err(format!("Service {service} is of type ExternalName, which is not supported"));
        }
        if !self.world.services.contains_key(&service) {
            return Err(format!("Service {service} does not exist"));
        }
        let port = wanted.port.clone().unwrap_or_default();
        let number = port.number.unwrap_or(0);
        let found =
            backend(self.world, service.clone(), port.name.as_deref().map_or(PortName::Number(number), PortName::Name));
        found
            .ok_or_else(|| format!("Service {service} has no port {}", port.name.unwrap_or_else(|| number.to_string())))
    }

    fn route(&mut self, to: &IngressBackend) -> usize {
        let found =
            self.resolve(to).map_err(|why| self.warn("BackendNotFound", format!("{why}, so its requests get 503")));
        let backend = found.ok().map(|backend| self.draft.backend(backend));
        self.draft.route(Route {
            name: format!("Ingress {}", self.name),
            denied: self.denied,
            backends: vec![Weighted { backend, weight: 1, ..Weighted::default() }],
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
        let directly_below = match host {
            HostPattern::Below(domain) => Some(domain.clone()),
            _ => None,
        };
        let when = Conditions { directly_below, ..Conditions::default() };
        let rule = Rule { when, route, matched: 0, yields_above, gateway: None };
        for port in self.settings.plain.iter().chain(&self.settings.tls) {
            let (host, path, rank, rule) = (host.clone(), path.clone(), rank.clone(), rule.clone());
            self.draft.add(Entry { port: *port, host, path, rank, rule });
        }
    }

    fn certificates(&mut self) {
        let spec = self.ingress.spec.clone().unwrap_or_default();
        for tls in spec.tls.iter().flatten() {
            let secret = Name::new(&self.name.namespace, tls.secret_name.as_deref().unwrap_or_default());
            let world = self.world;
            let key = match world.certificates.get(&secret).map(Arc::as_ref) {
                Some(Ok(key)) => key,
                Some(Err(why)) => {
                    self.warn("InvalidCertificate", format!("Secret {secret} cannot be used: {why}"));
                    continue;
                }
                // Without a name it asks for the default certificate.
                None if secret.name.is_empty() => continue,
                None => {
                    let message = format!(
                        "There is no Secret {secret} of type kubernetes.io/tls, so its hosts have no certificate"
                    );
                    self.warn("SecretNotFound", message);
                    continue;
                }
            };
            for host in hosts_of(tls) {
                for port in &self.settings.tls {
                    self.draft.certificate(*port, &host, key);
                }
            }
        }
    }
}

/// Without any, the certificate is for all that have none of their own.
fn hosts_of(tls: &IngressTLS) -> Vec<HostPattern> {
    let hosts: Vec<_> = tls.hosts.iter().flatten().map(|host| HostPattern::parse(host)).collect();
    if hosts.is_empty() { vec![HostPattern::Any] } else { hosts }
}

fn path_match(path: &HTTPIngressPath) -> PathMatch {
    let text = path.path.clone().unwrap_or_default();
    match path.path_type.as_str() {
        "Exact" => PathMatch::Exact(text),
        // What is left to the implementation is a prefix here.
        _ => PathMatch::Prefix(text),
    }
}

/// What ingress-nginx would match with a path that looks like a regular expression. Taken as a prefix it matches nothing, and the
/// requests that it was to protect would go to another Ingress of the host.
fn as_nginx_regex(path: &HTTPIngressPath) -> Option<PathMatch> {
    let text = path.path.as_deref().filter(|text| text.contains(['(', '[', '*', '+', '?', '$', '|']))?;
    let pattern = format!("(?i:{text}).*");
    filters::pattern(&pattern).is_ok().then_some(PathMatch::Pattern(pattern))
}
